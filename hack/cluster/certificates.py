"""The CA of the cluster, and a certificate and a kubeconfig for each of its users."""

from typing import Final

from cluster.layout import API_SERVICE_ADDRESS, API_URL, CONTROL_ADDRESS, Cluster, write_json
from cluster.shell import run

NEW_KEY: Final = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")
VALID_DAYS: Final = "365"
USERS: Final = {
    "admin": "/O=system:masters/CN=admin",
    "controller-manager": "/CN=system:kube-controller-manager",
    "scheduler": "/CN=system:kube-scheduler",
    "proxy": "/CN=system:kube-proxy",
}
API_NAMES: Final = (
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
)


def create(cluster: Cluster) -> None:
    """Write all keys, certificates and kubeconfigs."""
    cluster.pki.mkdir()
    run(
        *("openssl", "req", "-x509", *NEW_KEY, "-keyout", "ca.key", "-out", "ca.crt", "-days", VALID_DAYS),
        *("-subj", "/CN=test-ca", "-addext", "keyUsage=critical,keyCertSign"),
        cwd=cluster.pki,
    )
    run("openssl", "genrsa", "-out", "sa.key", "2048", cwd=cluster.pki)
    run("openssl", "rsa", "-in", "sa.key", "-pubout", "-out", "sa.pub", cwd=cluster.pki)
    names = ",".join([f"IP:{API_SERVICE_ADDRESS}", f"IP:{CONTROL_ADDRESS}", *(f"DNS:{name}" for name in API_NAMES)])
    _issue(
        cluster,
        name="apiserver",
        subject="/CN=kube-apiserver",
        extensions=f"subjectAltName={names}\nextendedKeyUsage=serverAuth",
    )
    for user, subject in USERS.items():
        _issue(cluster, name=user, subject=subject, extensions="extendedKeyUsage=clientAuth")
        _write_kubeconfig(cluster, user)
    for node in cluster.nodes:
        extensions = f"subjectAltName=DNS:{node.name},IP:{node.address}\nextendedKeyUsage=clientAuth,serverAuth"
        _issue(cluster, node.name, f"/O=system:nodes/CN=system:node:{node.name}", extensions)
        _write_kubeconfig(cluster, node.name)


def _issue(cluster: Cluster, name: str, subject: str, extensions: str) -> None:
    (cluster.pki / f"{name}.ext").write_text(extensions)
    request = run("openssl", "req", *NEW_KEY, "-keyout", f"{name}.key", "-subj", subject, cwd=cluster.pki)
    run(
        *("openssl", "x509", "-req", "-CA", "ca.crt", "-CAkey", "ca.key", "-CAcreateserial", "-days", VALID_DAYS),
        *("-out", f"{name}.crt", "-extfile", f"{name}.ext"),
        stdin=request,
        cwd=cluster.pki,
    )


def _write_kubeconfig(cluster: Cluster, user: str) -> None:
    server = {"server": API_URL, "certificate-authority": f"{cluster.pki}/ca.crt"}
    credentials = {"client-certificate": f"{cluster.pki}/{user}.crt", "client-key": f"{cluster.pki}/{user}.key"}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": user, "user": credentials}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": user}}],
    }
    write_json(cluster.kubeconfig(user), config)
