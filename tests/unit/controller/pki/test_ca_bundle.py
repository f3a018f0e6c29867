"""The operator keeps the nodes' CA bundle up to date in running pods."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
import trustme

from leaderlease.controller.actions import Action, Annotate
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.pods import Pod, certificates_digest, pod_of
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.resource import LEADER_LEASE, LEADER_QUORUM, POD
from leaderlease.controller.pki.ca_bundle import CaBundle, plan_ca_bundle, read_ca_bundle
from leaderlease.controller.reconcilers.pod import PodReconciler
from leaderlease.controller.writer import Writer
from support.controller import SETTINGS, empty_cache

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
    cache = empty_cache()
    cache.put(LEADER_LEASE, {"metadata": {"namespace": "shop", "name": "billing", "resourceVersion": "1"}, "spec": {}})
    labels = {"leaderlease.dev/operator": quorum_of}
    cache.put(LEADER_QUORUM, {"metadata": {"name": "default", "resourceVersion": "1", "labels": labels}, "spec": {}})
    cache.put(POD, body())
    return cache


async def reconciled(trust: CaBundle, name: str) -> list[Action]:
    """Reconcile a pod, and return the actions that would be sent."""
    applied: list[Action] = []

    async def carry_out(action: Action) -> None:
        applied.append(action)

    applier = SimpleNamespace(permits=lambda action: True, carry_out=carry_out)
    writer = Writer(applier, trust.cache, trust.queue, QueueKey.quorum("default"), trust.nodes_due)
    with writer.reconciling(QueueKey(Subject.POD, "shop", name)) as writes:
        await PodReconciler(SETTINGS, None, trust.cache, {}, trust).reconcile("shop", name, writes)
    return applied


async def test_renewed_ca_file_is_propagated_to_pods(tmp_path: Path) -> None:
    file = tmp_path / "ca.crt"
    file.write_text(OLD)
    trust = CaBundle(file, "leaderlease-system", known(), Queue(), asyncio.Event())
    assert trust.poll()
    assert (trust.behind(), trust.poll()) == (0, False)
    (tmp_path / "new").write_text(OLD + NEW)
    (tmp_path / "new").rename(file)
    assert trust.poll()
    assert trust.behind() == 1
    applied = await reconciled(trust, "billing-0")
    assert await reconciled(trust, "gone") == []
    assert [(one.name, one.value) for one in applied if isinstance(one, Annotate)] == [
        ("leaderlease.dev/ca", OLD + NEW)
    ]


async def test_pods_of_another_operator_are_not_updated(tmp_path: Path) -> None:
    """Each installation in a cluster has its own CA."""
    file = tmp_path / "ca.crt"
    file.write_text(NEW)
    trust = CaBundle(file, "leaderlease-system", known("elsewhere"), Queue(), asyncio.Event())
    trust.poll()
    assert trust.behind() == 0
    assert await reconciled(trust, "billing-0") == []


@pytest.mark.parametrize("content", ["", "no certificate", OLD.replace("MII", "!!!"), "x" * 70_000])
def test_invalid_ca_file_is_ignored_and_logged_once(
    content: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Pods could not connect to the nodes with an invalid bundle."""
    file = tmp_path / "ca.crt"
    file.write_text(OLD)
    trust = CaBundle(file, "x", known(), Queue(), asyncio.Event())
    trust.poll()
    file.write_text(content)
    assert (trust.poll(), trust.poll()) == (False, False)
    assert trust.pem == OLD
    assert len([record for record in caplog.records if "pods will keep" in record.message]) == 1
