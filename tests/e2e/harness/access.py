"""What a client on the test host needs to connect to the quorum's pods: addresses, the CA and a token."""

import base64
from pathlib import Path
from typing import Any

from e2e.harness import kube
from e2e.harness.kube import App

AUDIENCE = "leaderlease"


def authority(tmp_path: Path) -> Path:
    """Write the nodes' CA certificate to a file and return its path."""
    file = tmp_path / "ca.crt"
    secret = kube.get("secret", "leaderlease-node-ca", "-n", kube.NAMESPACE)
    file.write_bytes(base64.b64decode(secret["data"]["tls.crt"]))
    return file


def issued(app: App, audience: str = AUDIENCE, *, is_bound: bool = True, pod: Any = None) -> str:
    """Request a token for the application's ServiceAccount from the cluster, by default for its first pod."""
    metadata = (pod or app.pods()[0])["metadata"]
    bound = (
        "--bound-object-kind=Pod",
        f"--bound-object-name={metadata['name']}",
        f"--bound-object-uid={metadata['uid']}",
    )
    return kube.kubectl(
        *("create", "token", app.name, "-n", app.namespace, f"--audience={audience}"), *(bound if is_bound else ())
    ).strip()


def nodes() -> list[str]:
    """Return the addresses of the quorum's pods, which are reachable from the test host."""
    pods = kube.get("pods", "-n", kube.NAMESPACE, "-l", kube.QUORUM_LABELS)
    return [f"{one['status']['podIP']}:7400" for one in pods]
