"""Writes the kubeconfig that points a program at the endpoint. It contains no secret."""

from pathlib import Path
from typing import Final

import msgspec

from leaderlease.base.atomic_write import write_atomically
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.errors import ConfigError

NAME: Final = "leaderlease"


def write_kubeconfig(path: Path, *, address: Endpoint, namespace: str, account: Path | None) -> None:
    """Write a kubeconfig that every user can read.

    Args:
        account: The directory of ``--pass-through``, or None for plain HTTP without credentials.

    Raises:
        ConfigError: The file cannot be written.
    """
    cluster = {"server": f"http://{address}"}
    user = {}
    if account is not None:
        cluster = {"server": f"https://{address}", "certificate-authority": str(account.absolute() / "ca.crt")}
        user = {"tokenFile": str(account.absolute() / "token")}
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": NAME, "cluster": cluster}],
        "users": [{"name": NAME, "user": user}],
        "contexts": [{"name": NAME, "context": {"cluster": NAME, "user": NAME, "namespace": namespace}}],
        "current-context": NAME,
    }
    try:
        _check_replaceable(path)
        # JSON is also YAML.
        write_atomically(path, msgspec.json.format(msgspec.json.encode(content)) + b"\n", 0o644)
    except OSError as error:
        raise ConfigError(f"--write-kubeconfig {path}: {error.strerror}") from error


def _check_replaceable(path: Path) -> None:
    """Refuse to replace anything but an empty file or an earlier kubeconfig of ours, such as ``~/.kube/config``."""
    if not path.exists():
        return
    try:
        before = path.read_bytes() if path.is_file() else None
        if before is not None and (not before or msgspec.json.decode(before, type=_Written).context == NAME):
            return
    except ValueError, RecursionError:
        pass
    raise ConfigError(
        f"--write-kubeconfig {path}: the path exists, and is not a kubeconfig that this command has written; remove "
        "it, or choose another path"
    )


class _Written(msgspec.Struct):
    context: str = msgspec.field(name="current-context")
