"""cert-manager's unmodified controller, installed by its own chart, moves to the Lease endpoint and back."""

import base64
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from cryptography import x509

from e2e.harness import kube, stock
from e2e.harness.pod_logs import following
from e2e.harness.stock import Controller
from support.documented import type_in
from support.prerequisites import require

pytestmark = [pytest.mark.slow, pytest.mark.alone]

BUILT = kube.ROOT / "build" / "cert-manager-controller"
NAME = "cert-manager"
LEASE = "kube-system/cert-manager-controller"
STEADY_S = 65.0
TEMPLATES = ("crd-*.yaml", "serviceaccount.yaml", "rbac.yaml", "deployment.yaml")
"""The controller needs neither cert-manager's webhook nor its CA injector."""


def render(space: str, **values: object) -> str:
    repository, tag = stock.image_of(BUILT / "controller", NAME).split(":")
    given = {"installCRDs": True, "replicaCount": 2, "image": {"repository": repository, "tag": tag}, **values}
    shown = [f"--show-only=templates/{name}" for name in TEMPLATES]
    return kube.run(
        "helm", "template", NAME, str(BUILT / "chart"), "-n", space, *shown, "-f", "-", stdin=yaml.safe_dump(given)
    )


def roll_out(controller: Controller, **values: object) -> None:
    kube.kubectl("apply", "--server-side", "-f", "-", stdin=render(controller.namespace, **values))
    controller.wait_rolled_out()


@pytest.fixture
def cert_manager(space: str, tmp_path: Path) -> Iterator[Controller]:
    require((BUILT / "pinned").exists(), "no cert-manager: run tests/kubernetes/certmanager/build-controller")
    stock.restrict(space)
    with following(space, NAME, "--leader-election-namespace") as reigns:
        controller = Controller(space, NAME, LEASE, reigns)
        try:
            roll_out(controller)
            yield controller
        finally:
            (tmp_path / f"{NAME}.log").write_text(reigns.log())
            kube.kubectl("delete", "--ignore-not-found", "-f", "-", stdin=render(space))
            controller.kubectl("delete", "leaderlease", NAME, "--ignore-not-found", "--timeout=120s")
            kube.kubectl("delete", "lease", LEASE.split("/")[1], "-n", "kube-system", "--ignore-not-found")
            kube.upgrade("--set-json", "leaseEndpoint.allow=[]")


def issue(controller: Controller, name: str) -> None:
    """Ask for a certificate, and check it."""
    host = f"{name}.example.com"
    common = {"apiVersion": "cert-manager.io/v1", "metadata": {"name": name, "namespace": controller.namespace}}
    spec = {"secretName": name, "commonName": host, "dnsNames": [host], "issuerRef": {"name": name}}
    kube.apply(
        {**common, "kind": "Issuer", "spec": {"selfSigned": {}}}, {**common, "kind": "Certificate", "spec": spec}
    )
    controller.kubectl("wait", "--for=condition=Ready", f"certificate/{name}", "--timeout=120s")
    secret = kube.get("secret", name, "-n", controller.namespace)
    certificate = x509.load_pem_x509_certificate(base64.b64decode(secret["data"]["tls.crt"]))
    assert certificate.subject.rfc4514_string() == f"CN={host}"


def test_cert_manager_issues_certificates(cert_manager: Controller) -> None:
    cert_manager.leader(has_endpoint=False)
    issue(cert_manager, "before")

    allow, apply, wait, *_ = cert_manager.adoption()
    type_in(apply)
    cert_manager.wait_reason("NotAllowed")
    type_in(f"{allow}\n{wait}")
    marks = cert_manager.marks()
    roll_out(cert_manager, podLabels=marks["labels"], podAnnotations=marks["annotations"])
    first = cert_manager.leader(has_endpoint=True)
    issue(cert_manager, "through")
    assert cert_manager.writes(STEADY_S) == []
    assert cert_manager.reigns.current() is first

    cert_manager.kubectl("delete", "pod", first.pod)
    cert_manager.leader(has_endpoint=True, after=first)
    issue(cert_manager, "successor")

    roll_out(cert_manager)
    outside = cert_manager.leader(has_endpoint=False)
    issue(cert_manager, "after")
    print(f"seconds without a leader: {cert_manager.gap_before(first)} in, {cert_manager.gap_before(outside)} out")
