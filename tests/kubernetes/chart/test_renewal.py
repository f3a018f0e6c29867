"""Certificate renewal in a default installation, where the CronJob, Helm and the webhook all handle the Secrets."""

import base64
import datetime
import itertools
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trustme
from cryptography import x509

from leaderlease.controller.pki.issue import new_ca
from support import aging, lone_webhook
from support import messages as said
from support.apiserver import ApiError, ApiServer
from support.helm import CHART, PRODUCTION, Helm, kubectl
from support.releases import RELEASES, V0_10_0, Release, unpack
from support.waiting import until

MERGE = "application/merge-patch+json"
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
DAY_S = 86_400
_numbers = itertools.count()

pytestmark = pytest.mark.timeout(400)


class Site:
    """A Helm release with default certificates in its own namespace. Its pods are never started."""

    def __init__(self, helm: Helm, api: ApiServer, home: Path) -> None:
        self._helm, self._api, self._home = helm, api, home
        self.namespace = f"renewal-{next(_numbers)}"
        self._secrets = f"/api/v1/namespaces/{self.namespace}/secrets"
        self._webhooks = f"{WEBHOOKS}/leaderlease-{self.namespace}"
        self._where = ("--namespace", self.namespace, "--kubeconfig", str(api.kubeconfig))
        kubectl(api, "create", "namespace", self.namespace)

    def upgrade(self, *options: str, chart: Path = CHART) -> None:
        """Install or upgrade the Helm release."""
        values = {"crds": {"enabled": False}, "quorum": {"name": self.namespace}}
        done = self._helm.run("upgrade", "--install", "leaderlease", str(chart), *self._where, *options, values=values)
        assert done.returncode == 0, done.stderr

    def helm(self, verb: str, *arguments: str) -> str:
        """Run a Helm command that takes no values. Return its stderr if it fails, or an empty string otherwise."""
        command = ["helm", verb, "leaderlease", *arguments, *self._where, "--no-hooks"]  # no Job controller is running
        environ = {"PATH": os.environ["PATH"], "HOME": str(self._home)}
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, env=environ)
        return done.stderr if done.returncode else ""

    def run_job(self) -> str:
        """Run the CronJob's container with its ServiceAccount's permissions, and return the log."""
        job = self._api.get(f"/apis/batch/v1/namespaces/{self.namespace}/cronjobs/leaderlease-certificates")
        pod = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        user = f"system:serviceaccount:{self.namespace}:{pod['serviceAccountName']}"
        config = self._api.write_kubeconfig(self._home / "kubeconfig", user)
        [container] = pod["containers"]
        command = [sys.executable, "-m", "leaderlease", *container["args"], "--kubeconfig", str(config)]
        environ = {one["name"]: one["value"] for one in container["env"]}
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, env=environ)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def secret(self, name: str) -> Any:
        """Return a Secret."""
        return self._api.get(f"{self._secrets}/leaderlease-{name}")

    def data(self) -> dict[str, Any]:
        """Return the data of all Secrets."""
        return {name: self.secret(name)["data"] for name in aging.SECRETS}

    def bundles(self) -> set[str]:
        """Return the caBundles of the webhooks."""
        return {one["clientConfig"]["caBundle"] for one in self.entries()}

    def entries(self) -> list[Any]:
        """Return the webhooks."""
        return list(self._api.get(self._webhooks)["webhooks"])

    def patch(self, name: str, body: dict[str, Any]) -> None:
        """Patch a Secret without changing its field managers."""
        path, owners = f"{self._secrets}/leaderlease-{name}", self.secret(name)["metadata"]["managedFields"]
        self._api.request("PATCH", path, body, content=MERGE)
        self._api.request("PATCH", path, {"metadata": {"managedFields": owners}}, content=MERGE)

    def age(self, *, left_s: float) -> None:
        """Replace the three leaf certificates with ones that expire in ``left_s`` seconds."""
        for kind, ca in aging.LEAVES.items():
            name = f"{kind}-tls"
            self.patch(name, aging.aged(kind, self.secret(name), self.secret(f"{ca}-ca"), left_s=left_s))

    def ask_for_new_ca(self, kind: str) -> None:
        """Request a CA rotation by annotating its Secret, as the manual describes."""
        kubectl(self._api, "annotate", "secret", f"leaderlease-{kind}-ca", "leaderlease.dev/rotate=1", *self._where[:2])

    def connect(self, url: str, bundle: bytes) -> None:
        """Send admission requests for Secrets to ``url``, because the test API server cannot reach a Service.

        This registers a copy of the chart's webhook, which is called first. Once the copy has patched a request, the
        chart's own webhook no longer matches that request.
        """
        found = self._api.get(self._webhooks)
        [entry] = [one for one in found["webhooks"] if one["name"] == "certificates.leaderlease.dev"]
        entry = {**entry, "clientConfig": {"url": url, "caBundle": base64.b64encode(bundle).decode()}}
        # Webhooks are called in the order of their configurations' names.
        body = {"apiVersion": found["apiVersion"], "kind": found["kind"], "metadata": {"name": f"a-{self.namespace}"}}
        self._api.apply({**body, "webhooks": [entry]}, WEBHOOKS)
        until("the API server calls the webhook", self._keeps_data)

    def _keeps_data(self) -> bool:
        path = f"{self._secrets}/leaderlease-node-tls?dryRun=All"
        try:
            return "more" not in self._api.request("PATCH", path, {"data": {"more": "eA=="}}, content=MERGE)["data"]
        except ApiError:
            return False

    def assert_valid(self, *, days: int = 364) -> None:
        """Assert that OpenSSL verifies each certificate, and that the webhook's caBundle is current."""
        for kind in aging.LEAVES:
            secret = self.secret(f"{kind}-tls")
            assert aging.certificate(secret).not_valid_after_utc.timestamp() > time.time() + days * DAY_S
            (self._home / "ca.crt").write_bytes(aging.entry(secret, "ca.crt"))
            command = ["openssl", "verify", "-CAfile", str(self._home / "ca.crt")]
            done = subprocess.run(command, input=aging.entry(secret, "tls.crt"), capture_output=True, timeout=60)
            assert done.returncode == 0, done.stderr
        assert self.bundles() == {self.secret("webhook-tls")["data"]["ca.crt"]}


@pytest.fixture
def site(helm: Helm, api: ApiServer, tmp_path: Path) -> Site:
    """A namespace for one Helm release."""
    return Site(helm, api, tmp_path)


@pytest.fixture(scope="module")
def webhook(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, bytes]]:
    """Run the operator's webhook, and yield its URL and CA certificate."""
    authority, file = trustme.CA(), tmp_path_factory.mktemp("webhook") / "tls.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(file)
    with subprocess.Popen([sys.executable, "-P", lone_webhook.__file__, str(file)], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            yield f"https://127.0.0.1:{int(process.stdout.readline())}/mutate", authority.cert_pem.bytes()
        finally:
            process.kill()


def test_renewed_certificates_survive_an_upgrade_and_a_rollback(site: Site, webhook: tuple[str, bytes]) -> None:
    site.upgrade()
    assert said.NOTHING_TO_DO in site.run_job()
    site.age(left_s=-DAY_S)
    assert site.run_job().count(said.WRITTEN) == 3
    site.assert_valid()
    renewed = site.data()
    site.upgrade()
    assert site.data() == renewed

    assert "certificates.leaderlease.dev" in site.helm("rollback", "1"), "without the webhook, it fails"
    assert site.data() == renewed
    site.connect(*webhook)
    assert site.helm("rollback", "1") == ""
    assert site.data() == renewed

    site.upgrade("--set", "tls.selfSigned.certDays=800,tls.selfSigned.renewBeforeDays=400")
    site.assert_valid(days=799)
    renewed = site.data()
    assert site.helm("rollback", "2") == ""
    assert site.data() == renewed


def test_change_to_the_production_values_keeps_all_certificates(site: Site) -> None:
    site.upgrade()
    first = site.data()
    site.upgrade("--values", str(PRODUCTION))
    site.run_job()
    assert site.data() == first
    site.assert_valid()
    site.age(left_s=DAY_S)
    site.run_job()
    site.assert_valid(days=89)


@pytest.mark.slow
@pytest.mark.parametrize("release", [V0_10_0, RELEASES[-1]], ids=str)
def test_return_from_the_production_values_to_an_earlier_release_keeps_the_certificates(
    site: Site, release: Release
) -> None:
    earlier = unpack(release).root / "charts" / "leaderlease"
    site.upgrade(chart=earlier)
    first = site.data()
    site.upgrade()
    site.upgrade("--values", str(PRODUCTION))
    site.run_job()
    site.upgrade(chart=earlier)
    assert site.data() == first
    site.assert_valid()


@pytest.mark.slow
@pytest.mark.parametrize("by", ["job job job", "helm job helm", "job helm helm"], ids=str)
def test_helm_and_the_cronjob_can_both_advance_a_ca_rotation(site: Site, webhook: tuple[str, bytes], by: str) -> None:
    site.upgrade()
    old = aging.certificate(site.secret("webhook-ca"))
    site.ask_for_new_ca("webhook")
    steps = []
    for writer in by.split():
        site.run_job() if writer == "job" else site.upgrade()
        site.assert_valid()
        steps.append(x509.load_pem_x509_certificates(aging.entry(site.secret("webhook-tls"), "ca.crt")))
        site.patch("webhook-ca", aging.overlap_over())
    new = aging.certificate(site.secret("webhook-ca"))
    assert steps == [[old, new], [new, old], [new]]
    site.run_job()
    replaced = site.data()
    assert set(replaced["webhook-ca"]) == {"ca.crt", "tls.crt", "tls.key"}

    site.upgrade()
    site.connect(*webhook)
    assert site.helm("rollback", "1") == ""
    assert site.data() == replaced
    assert site.run_job().count(said.WRITTEN) == 1
    site.assert_valid()
    site.upgrade()
    assert site.data() == replaced


@pytest.mark.slow
@pytest.mark.parametrize("writer", ["job", "helm"])
def test_expired_ca_is_replaced_in_one_step(site: Site, writer: str) -> None:
    site.upgrade()
    expired = new_ca("old", datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=3), 2)
    for name in ("node-ca", "webhook-ca"):
        site.patch(name, aging.replaced(site.secret(name), expired, ends_s=time.time() - DAY_S))
    site.age(left_s=-DAY_S)
    site.run_job() if writer == "job" else site.upgrade()
    site.assert_valid()


@pytest.mark.slow
def test_reinstall_reuses_ca_written_by_cronjob(site: Site, api: ApiServer) -> None:
    site.upgrade()
    kubectl(api, "delete", "secret", "leaderlease-node-ca", "leaderlease-operator-tls", "-n", site.namespace)
    site.run_job()
    site.upgrade("--set", "tls.selfSigned.certDays=800,tls.selfSigned.renewBeforeDays=400")
    site.patch("node-ca", aging.overlap_over())
    site.run_job()
    ca = site.secret("node-ca")["data"]
    assert site.helm("uninstall") == ""
    assert all(map(site.secret, aging.SECRETS))
    site.upgrade()
    assert site.secret("node-ca")["data"] == ca
    site.assert_valid()


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES[:-1], ids=str)
def test_upgrade_from_any_chart_keeps_its_certificates(site: Site, release: Release) -> None:
    site.upgrade(chart=unpack(release).root / "charts" / "leaderlease")
    first = site.data()
    site.upgrade("--reuse-values")
    assert said.NOTHING_TO_DO in site.run_job()
    assert site.data() == first


@pytest.mark.slow
def test_rollback_to_earlier_chart_keeps_renewed_certificates(site: Site, webhook: tuple[str, bytes]) -> None:
    earlier = unpack(RELEASES[-1]).root / "charts" / "leaderlease"
    site.upgrade(chart=earlier)
    first = site.data()
    site.upgrade("--reuse-values")
    assert said.NOTHING_TO_DO in site.run_job()
    assert site.data() == first
    site.age(left_s=DAY_S)
    site.run_job()
    site.assert_valid()
    renewed = site.data()
    site.connect(*webhook)
    for revision in ("2", "1"):
        assert site.helm("rollback", revision) == ""
        assert site.data() == renewed
    for chart in (earlier, CHART):
        site.upgrade(chart=chart)
        assert site.data() == renewed
