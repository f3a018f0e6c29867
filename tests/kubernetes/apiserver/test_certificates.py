"""CA rotation by `leaderlease certificates` against a real API server."""

import base64
import subprocess
import sys
import time

import pytest
from cryptography import x509

from support import messages as said
from support.apiserver import ApiServer

OVERLAP_S = 168 * 3600
MERGE = "application/merge-patch+json"

pytestmark = pytest.mark.timeout(300)


class Secrets:
    """A helper that runs ``leaderlease certificates`` and inspects the resulting Secrets in one namespace."""

    def __init__(self, api: ApiServer, namespace: str) -> None:
        self._api = api
        self._path = f"/api/v1/namespaces/{namespace}/secrets"
        self._command = [
            *(sys.executable, "-m", "leaderlease", "certificates", "--kubeconfig", str(api.kubeconfig)),
            *("--namespace", namespace, "--prefix", "ll"),
        ]

    def run(self) -> str:
        """Run the command and return its stderr."""
        done = subprocess.run(self._command, capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def certificates(self, name: str, key: str = "tls.crt") -> list[x509.Certificate]:
        """Return the certificates stored under a key of a Secret."""
        text = base64.b64decode(self._api.get(f"{self._path}/{name}")["data"][key])
        return x509.load_pem_x509_certificates(text)

    def keys(self, name: str) -> set[str]:
        """Return the data keys of a Secret."""
        return set(self._api.get(f"{self._path}/{name}")["data"])

    def annotate(self, name: str, key: str, value: str) -> None:
        """Annotate a Secret, as `kubectl annotate` does."""
        body = {"metadata": {"annotations": {f"leaderlease.dev/{key}": value}}}
        self._api.request("PATCH", f"{self._path}/{name}", body, content=MERGE)

    def let_overlap_pass(self) -> None:
        """Backdate the CA rotation so that the period in which both CAs are trusted has elapsed."""
        self.annotate("ll-node-ca", "since", str(int(time.time()) - OVERLAP_S - 1))


def test_rotate_annotation_triggers_a_three_step_ca_rotation(api: ApiServer, namespace: str) -> None:
    """Each run of ``leaderlease certificates`` performs one step. The second deletes the old CA's private key."""
    secrets = Secrets(api, namespace)
    assert secrets.run().count(said.WRITTEN) == 4
    assert said.NOTHING_TO_DO in secrets.run()
    [old], [leaf] = secrets.certificates("ll-node-ca"), secrets.certificates("ll-node-tls")

    secrets.annotate("ll-node-ca", "rotate", "2026-11-25")
    assert secrets.run().count(said.WRITTEN) == 3
    assert said.NOTHING_TO_DO in secrets.run()
    [kept, new] = secrets.certificates("ll-node-tls", "ca.crt")
    assert (kept, secrets.certificates("ll-node-tls")) == (old, [leaf])

    secrets.let_overlap_pass()
    secrets.run()
    secrets.certificates("ll-node-tls")[0].verify_directly_issued_by(new)
    secrets.certificates("ll-operator-tls")[0].verify_directly_issued_by(new)
    assert secrets.certificates("ll-operator-tls", "ca.crt") == [new, old]
    assert secrets.keys("ll-node-ca") == {"tls.crt", "tls.key", "ca.crt", "previous.crt"}

    secrets.let_overlap_pass()
    secrets.run()
    assert secrets.certificates("ll-node-tls", "ca.crt") == [new]
    assert secrets.keys("ll-node-ca") == {"tls.crt", "tls.key", "ca.crt"}
    assert said.NOTHING_TO_DO in secrets.run()
