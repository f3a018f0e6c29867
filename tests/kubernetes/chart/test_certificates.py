"""The chart's workloads running with `tls.mode: existingSecret`, including CA rotation while a lease is held.

The Secrets contain the certificates that mode `certManager` requests.
tests/kubernetes/certmanager runs cert-manager itself.
"""

import base64
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from support import messages as said
from support.apiserver import ApiServer
from support.helm import NAMESPACE, Helm, pick
from support.injected import ExamplePod, InjectedPod
from support.installation import Installation, can_have_hosts
from support.issuer import Authority, secret
from support.prerequisites import require
from support.waiting import until

SPACE = "shop"
LEASE_S = 30
"""The lease duration. It exceeds any pause on a busy machine, so only the CA rotation could cause a lost lease."""
EXPIRES_SOON = "CertificateExpiresSoon"
LEAVES = ("node", "operator", "webhook")
LEASES = f"/apis/leaderlease.dev/v1alpha1/namespaces/{SPACE}/leaderleases"

pytestmark = pytest.mark.timeout(500)


def asked(helm: Helm) -> dict[str, dict[str, Any]]:
    """Return the Certificate spec that mode certManager renders for each leaf certificate."""
    found = {
        one["spec"]["secretName"]: one["spec"] for one in helm.objects("cert-manager") if one["kind"] == "Certificate"
    }
    return {leaf: found[f"leaderlease-{leaf}-tls"] for leaf in LEAVES}


class Site:
    """An installation whose certificates come from externally managed Secrets."""

    def __init__(self, helm: Helm, api: ApiServer, home: Path) -> None:
        require(can_have_hosts(), "no mount namespaces")
        self.api, self.home = api, home
        self.specs = asked(helm)
        self.nodes, self.hook = Authority("corporate nodes"), Authority("corporate webhooks")
        self.issue(self.nodes, self.nodes)
        bundle = self.hook.pem.decode()
        names = {leaf: f"corporate-{leaf}" for leaf in LEAVES}
        values: dict[str, Any] = {
            "operator": {"replicas": 1, "logLevel": "debug"},
            "tls": {"mode": "existingSecret", "existingSecret": {**names, "webhookCABundle": bundle}},
        }
        self.objects = [one for one in yaml.safe_load_all(helm.text(values)) if one]
        self.installation = Installation(api, self.objects, home / "site", NAMESPACE)

    def issue(self, signer: Authority, *trusted: Authority) -> None:
        """Write new certificates to all Secrets. ``signer`` and ``trusted`` apply to the nodes and the operator."""
        for leaf in ("node", "operator"):
            self.write(leaf, self.specs[leaf], signer, *trusted)
        self.write("webhook", self.specs["webhook"], self.hook, self.hook)

    def trust(self, *trusted: Authority) -> None:
        """Replace the trusted CAs in the node and operator Secrets, keeping their certificates."""
        for leaf in ("node", "operator"):
            path = f"/api/v1/namespaces/{NAMESPACE}/secrets/corporate-{leaf}"
            pem = base64.b64encode(b"".join(one.pem for one in trusted)).decode()
            self.api.request("PATCH", path, {"data": {"ca.crt": pem}}, content="application/merge-patch+json")

    def write(self, leaf: str, spec: dict[str, Any], signer: Authority, *trusted: Authority) -> None:
        """Issue a certificate from ``signer``, and store it with the ``trusted`` CAs in the Secret for ``leaf``."""
        body = secret(f"corporate-{leaf}", signer.issue(spec), *trusted)
        self.api.apply(body, f"/api/v1/namespaces/{NAMESPACE}/secrets")


@contextmanager
def running(site: Site) -> Iterator[None]:
    """Start the installation's processes, and stop them when the block exits."""
    try:
        site.installation.start()
        yield
    finally:
        site.installation.stop()


@pytest.fixture
def account(api: ApiServer) -> None:
    """Create the default ServiceAccount, because no controller manager is running."""
    path = f"/api/v1/namespaces/{SPACE}/serviceaccounts"
    api.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}, path)


@pytest.mark.slow
def test_leader_keeps_its_term_during_ca_rotation(helm: Helm, api: ApiServer, tmp_path: Path, account: None) -> None:
    """The steps are: trust both CAs, reissue the certificates, and drop the old CA.

    All nodes restart after the second and the third step. The leaders are a sidecar and both examples without one.
    """
    site = Site(helm, api, tmp_path)
    with running(site):
        spec = {"leaseDuration": f"{LEASE_S}s", "renewDeadline": "20s", "retryPeriod": "1s"}
        body = {"apiVersion": "leaderlease.dev/v1alpha1", "kind": "LeaderLease", "spec": spec}
        api.apply({**body, "metadata": {"name": "billing", "namespace": SPACE}}, LEASES)
        pod = InjectedPod(site.installation, site.hook.pem, SPACE, "billing-0")
        examples = [
            ExamplePod(site.installation, site.hook.pem, namespace=SPACE, file=file, timing=spec)
            for file in ("run.yaml", "sdk.yaml")
        ]
        try:
            for one in examples:
                start_example(api, one)
            pod.process.start()
            until(f"it leads: {pod.process.tail()}", lambda: pod.leader().get("is_leader"))
            until("told", lambda: (api.get(f"{LEASES}/billing").get("status") or {}).get("holder"))
            first = pod.leader()
            replace_authority(site, pod, examples)
            after = pod.leader()
            assert (after["is_leader"], after["term"]) == (True, first["term"])
            status = api.get(f"{LEASES}/billing")["status"]
            assert (status["term"], status["transitions"]) == (first["term"], 1), "the lease was lost"
            for one in examples:
                assert_example_still_leads(site, one)
        finally:
            for each in (pod, *examples):
                each.process.stop()
    for node in site.installation.nodes:
        assert "Traceback" not in node.log.read_text()


def start_example(api: ApiServer, pod: ExamplePod) -> None:
    """Start the program of an example, and wait until its pod is the leader."""
    until("declared", lambda: (api.get(f"{LEASES}/{pod.name}").get("status") or {}).get("observedGeneration"))
    pod.process.start()
    until(f"{pod.name} leads", lambda: pod.field("metadata.labels['leaderlease.dev/role']") == "leader")


def assert_example_still_leads(site: Site, pod: ExamplePod) -> None:
    """Assert that an example has its first term, and can still reach the nodes to release it."""

    def told() -> str:
        command = [*site.installation.with_names, sys.executable, "-m", "leaderlease", "why", f"{SPACE}/{pod.name}"]
        return subprocess.run(command, env=os.environ | pod.environ, capture_output=True, text=True, timeout=60).stdout

    assert f"{pod.name} leads, term 1" in told()
    assert pod.process.log.read_text().count("I lead") == 1
    pod.process.stop()
    assert "term 1 was released" in told()


@pytest.mark.slow
def test_quorum_status_warns_about_each_certificate_that_expires_soon(
    helm: Helm, api: ApiServer, tmp_path: Path
) -> None:
    """The operator must detect the expiring node certificate without access to its file."""

    def warning() -> str:
        status = (api.get("/apis/leaderlease.dev/v1alpha1/leaderquorums/default") or {}).get("status") or {}
        return "".join(one["message"] for one in status.get("conditions", ()) if one["type"] == EXPIRES_SOON)

    site = Site(helm, api, tmp_path)
    for leaf, signer in (("node", site.nodes), ("webhook", site.hook)):
        body = secret(f"corporate-{leaf}", signer.issue(site.specs[leaf], age_days=27), signer)
        api.apply(body, f"/api/v1/namespaces/{NAMESPACE}/secrets")
    with running(site):
        until(
            "both are named", lambda: "of the nodes expires" in warning() and "of the webhook expires" in warning(), 120
        )
        assert "operator" not in warning()
        events = api.get(f"/api/v1/namespaces/default/events?fieldSelector=reason%3D{EXPIRES_SOON}")["items"]
        assert {one["type"] for one in events} == {"Warning"}
        site.write("webhook", site.specs["webhook"], site.hook, site.hook)
        site.installation.sync()
        until("only the nodes are named", lambda: "nodes" in warning() and "webhook" not in warning())


def replace_authority(site: Site, pod: InjectedPod, examples: list[ExamplePod]) -> None:
    """Rotate the CA by following the steps in docs/certificates.md."""
    old, new = site.nodes, Authority("corporate nodes, the next ones")
    operator = site.installation.operator

    def is_behind() -> bool:
        return operator.metric(7403, "leaderlease_reconcile_pods_behind") > 0

    def bring_to_pods(*trusted: Authority) -> None:
        pem = b"".join(one.pem for one in trusted).decode()
        until("the operator has told the pods", lambda: all(one.trusts() == pem for one in (pod, *examples)))
        until("none is behind", lambda: not is_behind())
        taken = pod.process.log.read_text().count(said.RENEWED)
        for one in (pod, *examples):
            one.sync()
        until(
            "the sidecar trusts them",
            lambda: pod.process.log.read_text().count(said.RENEWED) > taken,
        )

    site.trust(old, new)
    site.installation.renew()
    bring_to_pods(old, new)
    site.issue(new, new, old)
    site.installation.renew()
    site.installation.restart_nodes()
    assert not is_behind(), "pods trust both already"
    site.trust(new)
    site.installation.renew()
    bring_to_pods(new)
    site.installation.restart_nodes()
    operator.stop()
    operator.start()
    until("the operator is back", lambda: f"role: {said.WRITES}" in operator.get(7403, "/readyz?verbose"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("leaf", "changes", "told"),
    [
        ("node", {"usages": ["client auth", "digital signature"]}, said.UNTRUSTED),
        ("node", {"dnsNames": ["elsewhere.example"]}, said.UNTRUSTED),
        ("operator", {"usages": ["server auth", "digital signature"]}, "clientAuth"),
    ],
    ids=["node without server usage", "node with the wrong name", "operator without client usage"],
)
def test_certificate_with_wrong_name_or_usage_causes_logged_tls_error(
    helm: Helm, api: ApiServer, tmp_path: Path, leaf: str, changes: dict[str, Any], told: str
) -> None:
    """The errors confirm that the DNS names and key usages in the chart's Certificates are required."""
    site = Site(helm, api, tmp_path)
    site.write(leaf, {**site.specs[leaf], **changes}, site.nodes, site.nodes)
    site.installation.sync()
    nodes = site.installation.nodes
    looked_at = nodes[0] if leaf == "node" else site.installation.operator
    try:
        for process in nodes:
            process.start()
        if leaf == "operator":
            for node in nodes:
                site.installation.until_ready(node)
            looked_at.start()
        until("it says so", lambda: told in looked_at.log.read_text())
    finally:
        site.installation.stop()


def test_cert_manager_provides_every_secret_that_pods_and_issuers_use(helm: Helm) -> None:
    objects = helm.objects("cert-manager")
    asked_for = {one["spec"]["secretName"] for one in objects if one["kind"] == "Certificate"}
    mounted = {
        volume["secret"]["secretName"]
        for one in objects
        if one["kind"] in ("StatefulSet", "Deployment")
        for volume in one["spec"]["template"]["spec"]["volumes"]
        if "secret" in volume
    }
    issuers = [one for one in objects if one["kind"] == "Issuer"]
    signing = {one["spec"]["ca"]["secretName"] for one in issuers if "ca" in one["spec"]}
    assert asked_for == mounted | signing
    assert signing.isdisjoint(mounted), "no pod may mount a CA key"
    hooks = pick(objects, "MutatingWebhookConfiguration")
    certificate = pick(objects, "Certificate", "-webhook")
    where = hooks["metadata"]["annotations"]["cert-manager.io/inject-ca-from"]
    assert where == f"{NAMESPACE}/{certificate['metadata']['name']}"
    assert hooks["webhooks"][0]["clientConfig"]["service"]["name"] in certificate["spec"]["dnsNames"][0]


@pytest.mark.parametrize("title", ["cert-manager", "cert-manager of others"])
def test_cert_manager_certificates_have_expected_issuers(helm: Helm, title: str) -> None:
    """By default, the node and operator certificates share a CA, and the webhook certificate has its own.

    If an external issuer is configured, it signs all three certificates.
    """
    objects = helm.objects(title)
    issuers = {one["metadata"]["name"]: one["spec"] for one in objects if one["kind"] == "Issuer"}
    specs = {one["spec"]["secretName"]: one["spec"] for one in objects if one["kind"] == "Certificate"}
    by = {leaf: specs[f"leaderlease-{leaf}-tls"]["issuerRef"]["name"] for leaf in LEAVES}
    if title == "cert-manager of others":
        assert (set(by.values()), issuers) == ({"corporate"}, {})
        return
    assert by["node"] == by["operator"] != by["webhook"]
    for kind in ("node", "webhook"):
        authority = specs[issuers[by[kind]]["ca"]["secretName"]]
        assert (authority["isCA"], authority["privateKey"]["rotationPolicy"]) == (True, "Never")
        assert "selfSigned" in issuers[authority["issuerRef"]["name"]]
    assert {leaf: set(specs[f"leaderlease-{leaf}-tls"]["usages"]) - {"digital signature"} for leaf in LEAVES} == {
        "node": {"server auth", "client auth"},
        "operator": {"client auth"},
        "webhook": {"server auth"},
    }
