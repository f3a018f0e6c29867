"""CA rotation by `helm upgrade` against a real API server.

The new CA is trusted for one overlap period before it signs, and the old CA for one overlap period afterwards.
"""

import base64
import json
import time
from collections.abc import Iterator
from typing import Any

import pytest
from cryptography import x509

from support.apiserver import ApiServer
from support.helm import Helm, kubectl

NAMESPACE = "rotated"
OVERLAP_S = 168 * 3600
VALUES: dict[str, Any] = {"crds": {"enabled": False}, "quorum": {"name": "rotated"}}

pytestmark = pytest.mark.timeout(400)


class Release:
    """A Helm release and the certificates in its Secrets."""

    def __init__(self, helm: Helm, api: ApiServer) -> None:
        self._helm = helm
        self._api = api

    def upgrade(self) -> str:
        """Install or upgrade the Helm release, and return Helm's output."""
        return self._helm.upgrade(self._api, "leaderlease", NAMESPACE, VALUES)

    def certificates(self, secret: str, key: str) -> list[x509.Certificate]:
        """Return the certificates under a key of a Secret, or an empty list if the key is missing."""
        body = self._api.request("GET", f"/api/v1/namespaces/{NAMESPACE}/secrets/leaderlease-{secret}")
        text = base64.b64decode(body["data"].get(key, ""))
        return x509.load_pem_x509_certificates(text) if text else []

    def leaves(self) -> dict[str, x509.Certificate]:
        """Return the certificates that are in use."""
        return {leaf: self.certificates(f"{leaf}-tls", "tls.crt")[0] for leaf in ("node", "operator", "webhook")}

    def trusted(self, leaf: str) -> list[x509.Certificate]:
        """Return the trusted CA certificates that are stored in a leaf certificate's Secret."""
        return self.certificates(f"{leaf}-tls", "ca.crt")

    def bundle(self) -> list[x509.Certificate]:
        """Return the CAs in the webhook's caBundle."""
        path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/leaderlease-rotated"
        text = self._api.request("GET", path)["webhooks"][0]["clientConfig"]["caBundle"]
        return x509.load_pem_x509_certificates(base64.b64decode(text))

    def lose(self, kind: str) -> None:
        """Delete the Secret that stores the node CA or the webhook CA."""
        kubectl(self._api, "delete", "secret", "-n", NAMESPACE, f"leaderlease-{kind}-ca")

    def annotate(self, kind: str, name: str, value: str) -> None:
        """Annotate the Secret that stores the node CA or the webhook CA."""
        what = (f"leaderlease-{kind}-ca", f"leaderlease.dev/{name}={value}")
        kubectl(self._api, "annotate", "secret", "-n", NAMESPACE, "--overwrite", *what)

    def forge(self, kind: str, name: str, value: str) -> None:
        """Change an annotation on a CA Secret while keeping Helm as its field manager.

        Helm 4 would refuse to update a field that kubectl owns.
        """
        secret = f"leaderlease-{kind}-ca"
        owners = self._api.request("GET", f"/api/v1/namespaces/{NAMESPACE}/secrets/{secret}")["metadata"]
        self.annotate(kind, name, value)
        patch = json.dumps({"metadata": {"managedFields": owners["managedFields"]}})
        kubectl(self._api, "patch", "secret", "-n", NAMESPACE, secret, "--type=merge", "-p", patch)

    def let_overlap_pass(self, kind: str) -> None:
        """Backdate the CA rotation so that the period in which both CAs are trusted has elapsed."""
        self.forge(kind, "since", str(int(time.time()) - OVERLAP_S - 1))


def is_signed(leaf: x509.Certificate, authority: x509.Certificate) -> bool:
    """Return whether the CA signed the certificate."""
    try:
        leaf.verify_directly_issued_by(authority)
    except Exception:  # any kind of mismatch
        return False
    return True


@pytest.fixture
def release(helm: Helm, api: ApiServer) -> Iterator[Release]:
    """A Helm release in its own namespace."""
    body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
    api.apply(body, "/api/v1/namespaces")
    found = Release(helm, api)
    found.upgrade()
    yield found
    helm.uninstall(api, "leaderlease", NAMESPACE)


def test_old_ca_is_no_longer_trusted_after_a_rotation(release: Release) -> None:
    """Whoever has the key of a trusted node CA is an administrator."""
    [old] = release.trusted("node")
    release.annotate("node", "rotate", "leaked")
    release.upgrade()
    for _ in range(2):
        release.let_overlap_pass("node")
        release.upgrade()
    [new] = release.trusted("node")
    assert (new != old, release.trusted("operator")) == (True, [new])
    assert all(is_signed(release.leaves()[leaf], new) for leaf in ("node", "operator"))


@pytest.mark.slow
def test_old_and_new_ca_are_both_trusted_during_rotation(release: Release) -> None:
    """Every certificate in use is trusted at each step, and certificates are reissued only when necessary."""
    first, [old] = release.leaves(), release.trusted("node")
    release.upgrade()
    assert release.leaves() == first, "an upgrade in between issues nothing"

    release.annotate("node", "rotate", "first")
    release.upgrade()
    assert release.leaves() == first, "the new authority signs nothing yet"
    [kept, new] = release.trusted("node")
    assert (kept, release.trusted("operator")) == (old, [old, new])
    assert release.trusted("webhook") == release.bundle()
    assert len(release.bundle()) == 1, "the webhook CA must not be rotated"
    release.upgrade()
    assert (release.leaves(), release.trusted("node")) == (first, [old, new])

    release.let_overlap_pass("node")
    release.upgrade()
    second = release.leaves()
    assert all(is_signed(second[leaf], new) for leaf in ("node", "operator"))
    assert second["webhook"] == first["webhook"]
    assert release.trusted("node") == release.trusted("operator") == [new, old], "old leaves are still in use"
    release.upgrade()
    assert (release.leaves(), release.trusted("node")) == (second, [new, old])

    release.let_overlap_pass("node")
    release.upgrade()
    assert (release.leaves(), release.trusted("node"), release.trusted("operator")) == (second, [new], [new])
    release.upgrade()
    assert (release.leaves(), release.trusted("node")) == (second, [new]), "the rotation must not repeat"


@pytest.mark.slow
def test_expiring_ca_is_rotated_automatically(release: Release) -> None:
    """Rotation starts when the CA would expire before a newly issued certificate."""
    [old], first = release.trusted("webhook"), release.leaves()
    release.forge("webhook", "ends-at", str(int(time.time()) + 300 * 86_400))
    release.upgrade()
    [kept, new] = release.bundle()
    assert (kept, release.leaves()) == (old, first)
    release.let_overlap_pass("webhook")
    release.upgrade()
    assert is_signed(release.leaves()["webhook"], new)
    assert release.bundle() == [new, old]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["node", "webhook"])
def test_ca_stays_trusted_after_its_secret_is_deleted(release: Release, kind: str) -> None:
    """Helm reports the missing Secret. Existing certificates stay in use until the new CA is trusted everywhere."""
    first, old = release.leaves(), release.trusted(kind)[0]
    release.lose(kind)
    assert f"leaderlease-{kind}-ca was missing" in release.upgrade()
    assert release.leaves() == first
    [kept, new] = release.trusted(kind)
    assert kept == old
    assert "was missing" not in release.upgrade()
    assert (release.leaves(), release.trusted(kind)) == (first, [old, new])
    release.let_overlap_pass(kind)
    release.upgrade()
    assert is_signed(release.leaves()[kind], new)
    assert release.trusted(kind) == [new, old]
