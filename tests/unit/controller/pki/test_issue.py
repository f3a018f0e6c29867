"""Issuing, renewing and rotating an installation's certificates, checked with real TLS handshakes."""

import base64
import datetime
import ssl
from pathlib import Path

import pytest
from cryptography import x509

from leaderlease.base.net.tls import client_context, server_context
from leaderlease.controller.actions import Apply
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.pki.issue import (
    CA,
    Lifetimes,
    Pair,
    new_ca,
    plan_certificates,
    plan_webhook,
)
from leaderlease.errors import ConfigError

NOW = datetime.datetime.now(datetime.UTC)
DAY = datetime.timedelta(days=1)
NAMES = {"node": ("localhost", "127.0.0.1"), "operator": ("operator",), "webhook": ("hook.x.svc",)}
SECRETS = ("ll-node-ca", "ll-webhook-ca", "ll-node-tls", "ll-operator-tls", "ll-webhook-tls")


def issue(
    found: dict[str, Json | None], now: datetime.datetime = NOW, names: dict[str, tuple[str, ...]] = NAMES
) -> dict[str, Json]:
    """Issue certificates, add the written Secrets to ``found``, and return those Secrets by name."""
    actions, _ = plan_certificates(found, names, "x", "ll", Lifetimes(), now)
    written = {}
    for action in actions:
        assert isinstance(action, Apply)
        written[action.body["metadata"]["name"]] = action.body
    found.update(written)
    return written


def test_certificates_are_issued_only_on_first_run() -> None:
    """The first run writes two CAs and three certificates."""
    found: dict[str, Json | None] = dict.fromkeys(SECRETS)
    assert sorted(issue(found)) == sorted(SECRETS)
    assert issue(found) == {}


def test_expiring_certificates_are_renewed_without_replacing_ca() -> None:
    """A 90-day certificate is renewed when fewer than 30 days remain. The CAs are valid for longer."""
    found: dict[str, Json | None] = {}
    issue(found)
    assert issue(found, NOW + 59 * DAY) == {}
    assert sorted(issue(found, NOW + 61 * DAY)) == ["ll-node-tls", "ll-operator-tls", "ll-webhook-tls"]


def test_only_certificate_with_changed_names_is_reissued() -> None:
    found: dict[str, Json | None] = {}
    issue(found)
    assert list(issue(found, names={**NAMES, "node": ("elsewhere",)})) == ["ll-node-tls"]


def test_old_ca_stays_trusted_after_its_secret_is_deleted() -> None:
    """The CA's key is lost, but the certificates that it signed stay in use until all peers trust the new CA."""
    found: dict[str, Json | None] = {}
    issue(found)
    tls = ("ll-node-tls", "ll-operator-tls")
    before = {name: pem(found, name, "tls.crt") for name in tls}
    found["ll-node-ca"] = None
    assert sorted(issue(found)) == ["ll-node-ca", *tls]
    assert {name: pem(found, name, "tls.crt") for name in tls} == before
    assert pem(found, "ll-node-tls", "ca.crt").count(b"BEGIN") == 2
    assert issue(found) == {}
    needed = issue(found, names={**NAMES, "node": ("elsewhere",)})
    assert list(needed) == ["ll-node-tls"]
    assert issue(found, names={**NAMES, "node": ("elsewhere",)}) == {}, "the certificate signed by the new CA is kept"
    issue(found, NOW + Lifetimes().overlap)
    after = {name: pem(found, name, "tls.crt") for name in tls}
    assert not set(after.values()) & set(before.values())


HOUR = datetime.timedelta(hours=1)
OVERLAP = Lifetimes().overlap


def ask(found: dict[str, Json | None], kind: str, text: str) -> None:
    """Request a rotation by annotating the CA's Secret, as an administrator would."""
    secret = found[f"ll-{kind}-ca"]
    assert secret is not None
    secret["metadata"].setdefault("annotations", {})["leaderlease.dev/rotate"] = text


def pem(found: dict[str, Json | None], name: str, key: str) -> bytes:
    """Return an entry of a Secret."""
    secret = found[name]
    assert secret is not None
    return base64.b64decode(secret["data"].get(key, ""))


def trusted(found: dict[str, Json | None], leaf: str) -> list[x509.Certificate]:
    """Return the CAs in the trust bundle of a leaf certificate's Secret."""
    return x509.load_pem_x509_certificates(pem(found, f"ll-{leaf}-tls", "ca.crt"))


def test_ca_is_rotated_in_three_steps() -> None:
    """First the new CA is trusted, then it signs the certificates, and finally the old CA is removed.

    The steps are one overlap period apart, and nothing is written between them.
    """
    found: dict[str, Json | None] = {}
    issue(found)
    first = pem(found, "ll-node-tls", "tls.crt")
    [old] = trusted(found, "node")
    ask(found, "node", "2026-11")
    assert sorted(issue(found, NOW)) == ["ll-node-ca", "ll-node-tls", "ll-operator-tls"]
    ask(found, "node", "2026-11")  # the API server preserves the user's annotation
    assert pem(found, "ll-node-tls", "tls.crt") == first
    [kept, new] = trusted(found, "node")
    assert (kept, trusted(found, "operator")) == (old, [old, new])
    assert issue(found, NOW + OVERLAP - HOUR) == {}

    assert sorted(issue(found, NOW + OVERLAP)) == ["ll-node-ca", "ll-node-tls", "ll-operator-tls"]
    ask(found, "node", "2026-11")
    leaf = x509.load_pem_x509_certificate(pem(found, "ll-node-tls", "tls.crt"))
    leaf.verify_directly_issued_by(new)
    assert trusted(found, "node") == trusted(found, "operator") == [new, old]
    assert issue(found, NOW + 2 * OVERLAP - HOUR) == {}

    assert sorted(issue(found, NOW + 2 * OVERLAP)) == ["ll-node-ca", "ll-node-tls", "ll-operator-tls"]
    ask(found, "node", "2026-11")
    assert x509.load_pem_x509_certificate(pem(found, "ll-node-tls", "tls.crt")) == leaf
    assert trusted(found, "node") == [new]
    assert issue(found, NOW + 3 * OVERLAP) == {}
    assert len(trusted(found, "webhook")) == 1


def test_ca_is_rotated_automatically_before_it_expires() -> None:
    """Rotation starts 104 days before expiry: the 90-day certificate lifetime plus two one-week overlaps."""
    found: dict[str, Json | None] = {}
    issue(found)
    soon = NOW + datetime.timedelta(days=3650) - Lifetimes().ca_renew_before
    issue(found, soon - DAY)
    assert issue(found, soon - DAY) == {}
    assert {"ll-node-ca", "ll-webhook-ca"} <= set(issue(found, soon + DAY))
    assert len(trusted(found, "node")) == len(trusted(found, "webhook")) == 2
    issue(found, soon + DAY + OVERLAP)
    [signs, before] = trusted(found, "node")
    leaf = x509.load_pem_x509_certificate(pem(found, "ll-node-tls", "tls.crt"))
    leaf.verify_directly_issued_by(signs)
    assert leaf.not_valid_after_utc < signs.not_valid_after_utc
    assert before.not_valid_after_utc > soon + DAY + 2 * OVERLAP


def test_expired_ca_is_replaced_immediately() -> None:
    """An overlap period is useless once the old CA has expired."""
    found: dict[str, Json | None] = {}
    issue(found)
    late = NOW + datetime.timedelta(days=3651)
    issue(found, late)
    leaf = x509.load_pem_x509_certificate(pem(found, "ll-node-tls", "tls.crt"))
    leaf.verify_directly_issued_by(trusted(found, "node")[0])
    assert trusted(found, "node")[0].not_valid_after_utc > late


def test_webhook_ca_bundle_contains_both_cas_during_rotation() -> None:
    """The API server must trust the new CA before the webhook presents a certificate signed by it."""
    found: dict[str, Json | None] = {}
    issue(found)
    ask(found, "webhook", "now")
    actions, bundle = plan_certificates(found, NAMES, "x", "ll", Lifetimes(), NOW)
    assert len(x509.load_pem_x509_certificates(bundle)) == 2
    assert [action.body["metadata"]["name"] for action in actions if isinstance(action, Apply)] == [
        "ll-webhook-ca",
        "ll-webhook-tls",
    ]


@pytest.mark.parametrize("step", range(4))
def test_nodes_trust_each_other_when_they_are_one_step_apart_in_a_ca_rotation(step: int, tmp_path: Path) -> None:
    found: dict[str, Json | None] = {}
    began = NOW - 4 * OVERLAP  # the handshake uses the real clock
    issue(found, began)
    ask(found, "node", "now")
    states = [dict(found)]
    for number in range(4):
        issue(found, began + number * OVERLAP)
        ask(found, "node", "now")
        states.append(dict(found))
    nodes = [state["ll-node-tls"] for state in states[step : step + 2]]
    files = [_files(node, tmp_path / str(i)) for i, node in enumerate(nodes) if node is not None]
    for here, there in ((0, 1), (1, 0)):
        server = server_context(*files[there], require_client=True)
        assert _handshake(client_context(*files[here]), server)


def test_secret_with_unrecognized_content_is_rejected() -> None:
    """Failing is safer than overwriting a user's data."""
    data = {name: base64.b64encode(b"mine").decode() for name in ("tls.crt", "tls.key")}
    with pytest.raises(ConfigError, match="Secret ll-node-tls"):
        issue({"ll-node-tls": {"data": data}})


def test_operator_certificate_is_valid_only_for_client_authentication() -> None:
    """The certificate must not allow its owner to impersonate a node."""
    found: dict[str, Json | None] = {}
    secret = issue(found)["ll-operator-tls"]
    certificate = x509.load_pem_x509_certificate(base64.b64decode(secret["data"]["tls.crt"]))
    usages = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert [usage.dotted_string for usage in usages] == ["1.3.6.1.5.5.7.3.2"]


def _files(secret: Json, home: Path) -> tuple[Path, Path, Path]:
    home.mkdir()
    for name, text in secret["data"].items():
        (home / name).write_bytes(base64.b64decode(text))
    return home / "tls.crt", home / "tls.key", home / "ca.crt"


@pytest.mark.parametrize(("kind", "is_trusted"), [("operator", True), ("webhook", False)])
def test_nodes_accept_operator_certificate_and_reject_webhook_certificate(
    kind: str, is_trusted: bool, tmp_path: Path
) -> None:
    """The webhook has a separate CA, which the nodes do not trust."""
    found: dict[str, Json | None] = {}
    written = issue(found)
    cert, key, ca = _files(written["ll-node-tls"], tmp_path / "node")
    own_cert, own_key, _ = _files(written[f"ll-{kind}-tls"], tmp_path / kind)
    server = server_context(cert, key, ca, require_client=True)
    client = client_context(own_cert, own_key, ca)
    if is_trusted:
        assert _handshake(client, server)
    else:
        with pytest.raises(ssl.SSLError):
            _handshake(client, server)


def _handshake(client: ssl.SSLContext, server: ssl.SSLContext) -> bool:
    """Perform a TLS handshake in memory. Raise ``ssl.SSLError`` if either side rejects the other."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    here = client.wrap_bio(to_client, to_server, server_hostname="localhost")
    there = server.wrap_bio(to_server, to_client, server_side=True)
    waiting = [here, there]
    for _ in range(10):
        for end in list(waiting):
            try:
                end.do_handshake()
                waiting.remove(end)
            except ssl.SSLWantReadError:
                continue
        if not waiting:
            return True
    return False


def test_webhook_configuration_is_patched_only_when_ca_bundle_differs() -> None:
    """The patch sets only the CA bundle."""
    authority = new_ca("a", NOW, 1).certificate
    [action] = plan_webhook("hooks", {"webhooks": [{"name": "inject.leaderlease.dev", "clientConfig": {}}]}, authority)
    assert isinstance(action, Apply)
    [entry] = action.body["webhooks"]
    assert sorted(entry) == ["clientConfig", "name"]
    assert plan_webhook("hooks", {"webhooks": [entry]}, authority) == []
    [action] = plan_webhook("hooks", {"webhooks": [entry, {"name": "replicas.leaderlease.dev"}]}, authority)
    assert isinstance(action, Apply)
    assert [one["clientConfig"] for one in action.body["webhooks"]] == [entry["clientConfig"]] * 2


def test_key_beside_the_certificate_of_a_ca_is_not_in_its_bundle() -> None:
    pair = new_ca("ours", NOW, 1)
    assert CA(Pair(pair.certificate + pair.key, pair.key), previous=pair.key).bundle == pair.certificate
