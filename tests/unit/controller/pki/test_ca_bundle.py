"""The operator keeps the nodes' CA bundle up to date in running pods."""

from pathlib import Path
from typing import Any

import msgspec
import pytest
import trustme

from leaderlease.controller.actions import Action, Annotate
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.pods import Pod, certificates_digest, pod_of
from leaderlease.controller.kube.resource import LEADER_LEASE, LEADER_QUORUM, POD
from leaderlease.controller.pki.ca_bundle import CaBundle, plan_ca_bundle, read_ca_bundle

SPEC = {"initContainers": [{"name": "leaderlease"}]}
OLD, NEW = (trustme.CA().cert_pem.bytes().decode() for _ in range(2))
KEY = trustme.CA().private_key_pem.bytes().decode()


def body(name: str = "billing-0", ca: str = OLD, **annotations: str) -> dict[str, Any]:
    """Return an injected pod."""
    notes = {"leaderlease.dev/status": "injected", **({"leaderlease.dev/ca": ca} if ca else {}), **annotations}
    metadata = {"namespace": "shop", "name": name, "uid": f"uid-{name}", "resourceVersion": "1", "annotations": notes}
    return {"metadata": {**metadata, "labels": {"leaderlease.dev/inject": "billing"}}, "spec": SPEC}


def pod(ca: str = OLD, **changes: Any) -> Pod:
    """Return an injected pod in the operator's internal representation."""
    return msgspec.structs.replace(pod_of(body(ca=ca)), **changes)


def test_pod_with_outdated_ca_bundle_is_updated() -> None:
    """The pod gets both CAs during a rotation, and only the new one afterwards. A private key is removed."""
    for has, wanted in ((OLD, OLD + NEW), (OLD + NEW, NEW), (OLD, NEW), (OLD + KEY, OLD)):
        assert plan_ca_bundle(pod(has), wanted, is_ours=True) == [Annotate(pod(has), "leaderlease.dev/ca", wanted)]


@pytest.mark.parametrize(
    ("one", "wanted", "is_ours"),
    [
        (pod(), OLD, True),
        (pod(f"{NEW}\n\n{OLD.strip()}"), OLD + NEW, True),
        (pod(), NEW, False),
        (pod(""), NEW, True),
        (pod(is_over=True), NEW, True),
        (pod(is_terminating=True), NEW, True),
        (pod(sidecar="own"), NEW, True),
    ],
    ids=[
        "same certificates",
        "in another order",
        "different certificates",
        "without TLS",
        "finished",
        "terminating",
        "hand-written",
    ],
)
def test_ca_bundle_is_not_written_to_up_to_date_or_ineligible_pods(one: Pod, wanted: str, is_ours: bool) -> None:
    assert plan_ca_bundle(one, wanted, is_ours=is_ours) == []


def test_certificate_digest_ignores_order_whitespace_and_duplicates() -> None:
    assert certificates_digest(OLD + NEW) == certificates_digest(f"# both\n{NEW}  \n{OLD}{NEW}")
    assert certificates_digest(OLD) != certificates_digest(OLD + NEW)
    assert certificates_digest("none") == ""


@pytest.mark.parametrize(
    ("content", "published"),
    [
        (OLD + KEY, OLD),
        (f"{KEY}subject=ca-1\n{OLD}{KEY[:99]}\n{NEW}".replace("\n", "\r\n  "), OLD + NEW),
        (OLD + NEW.replace("CERTIFICATE", "X509 CERTIFICATE"),) * 2,
        (OLD + "".join(f"# {line}" for line in NEW.splitlines(True)), OLD),
    ],
    ids=["key", "keys and notes", "old label", "commented out"],
)
def test_only_the_certificates_of_a_ca_file_are_published(tmp_path: Path, content: str, published: str) -> None:
    (tmp_path / "ca.crt").write_text(content)
    assert read_ca_bundle(tmp_path / "ca.crt") == published


@pytest.mark.parametrize(
    "content",
    [OLD + NEW[:200], f"{OLD}{NEW[:200]}\n{NEW}", OLD + KEY.replace("EC PRIVATE KEY", "CERTIFICATE"), f"# {OLD}"],
    ids=["half written", "damaged in the middle", "key with the label of a certificate", "no certificate"],
)
def test_ca_file_with_a_damaged_certificate_is_refused(tmp_path: Path, content: str) -> None:
    """Dropping that certificate would make all pods stop trusting it."""
    (tmp_path / "ca.crt").write_text(content)
    with pytest.raises(ValueError, match=r"ca\.crt"):
        read_ca_bundle(tmp_path / "ca.crt")


def known(quorum_of: str = "leaderlease-system") -> Cache:
    """Return a cache with one pod, its LeaderLease, and the LeaderQuorum of an operator."""
    cache = Cache(lambda key, is_urgent: None, lambda name: None)
    cache.put(LEADER_LEASE, {"metadata": {"namespace": "shop", "name": "billing", "resourceVersion": "1"}, "spec": {}})
    labels = {"leaderlease.dev/operator": quorum_of}
    cache.put(LEADER_QUORUM, {"metadata": {"name": "default", "resourceVersion": "1", "labels": labels}, "spec": {}})
    cache.put(POD, body())
    return cache


async def test_renewed_ca_file_is_propagated_to_pods(tmp_path: Path) -> None:
    file = tmp_path / "ca.crt"
    file.write_text(OLD)
    applied: list[Action] = []

    async def apply(actions: Any) -> None:
        applied.extend(actions)

    trust = CaBundle(file, "leaderlease-system", known(), apply, lambda: None)
    assert trust.poll()
    assert (trust.behind(), trust.poll()) == (0, False)
    (tmp_path / "new").write_text(OLD + NEW)
    (tmp_path / "new").rename(file)
    assert trust.poll()
    assert trust.behind() == 1
    await trust.reconcile("shop", "billing-0")
    await trust.reconcile("shop", "gone")
    assert [(one.name, one.value) for one in applied if isinstance(one, Annotate)] == [
        ("leaderlease.dev/ca", OLD + NEW)
    ]


async def test_pods_of_another_operator_are_not_updated(tmp_path: Path) -> None:
    """Each installation in a cluster has its own CA."""
    file = tmp_path / "ca.crt"
    file.write_text(NEW)

    async def apply(actions: Any) -> None:
        raise AssertionError(actions)

    trust = CaBundle(file, "leaderlease-system", known("elsewhere"), apply, lambda: None)
    trust.poll()
    assert trust.behind() == 0
    await trust.reconcile("shop", "billing-0")


@pytest.mark.parametrize("content", ["", "no certificate", OLD.replace("MII", "!!!"), "x" * 70_000])
def test_invalid_ca_file_is_ignored_and_logged_once(
    content: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Pods could not connect to the nodes with an invalid bundle."""
    file = tmp_path / "ca.crt"
    file.write_text(OLD)
    trust = CaBundle(file, "x", known(), lambda actions: None, lambda: None)  # type: ignore[arg-type, return-value]
    trust.poll()
    file.write_text(content)
    assert (trust.poll(), trust.poll()) == (False, False)
    assert trust.pem == OLD
    assert len([record for record in caplog.records if "pods will keep" in record.message]) == 1
