"""Reads the directory that injection mounts in a pod without a sidecar.

Its files are only defaults. Injected variables could not be: they would override those of ``envFrom``.
"""

import os
from pathlib import Path
from typing import Final

from leaderlease.base.parsing.files import read_text, shown_path
from leaderlease.conventions import namespace
from leaderlease.conventions.endpoint import VARIABLE_HOST
from leaderlease.errors import ConfigError

VARIABLE: Final = namespace.VARIABLE_POD_DIRECTORY
CA: Final = "ca.crt"
TOKEN: Final = "token"
ENDPOINTS: Final = "endpoints"
POD_UID: Final = "pod-uid"
NAMESPACE: Final = namespace.FILE
LEASE: Final = "lease"
FILE_BYTES_MAX: Final = 64 << 10
VARIABLE_FILE: Final = "LEADERLEASE_FILE"
ADVICE: Final = (
    'this pod has a sidecar; to use `leaderlease run` or the SDK, set the annotation leaderlease.dev/sidecar: "false"'
)


def has_sidecar() -> bool:
    """Return whether this process runs in a pod that was injected with a sidecar instead of this directory."""
    return bool(os.environ.get(VARIABLE_FILE)) and VARIABLE_HOST in os.environ and VARIABLE not in os.environ


def find(name: str) -> Path | None:
    """Return the path of a file, or None if there is no such file or the variable is not set.

    Raises:
        ConfigError: The variable does not name a readable directory.
    """
    if not (text := os.environ.get(VARIABLE, "").strip()):
        return None
    directory = Path(text)
    try:
        return next((path.absolute() for path in directory.iterdir() if path.name == name), None)
    except OSError as error:
        reason = error.strerror
    # Raise outside the except block: the original exception shows the value, which may be a token.
    raise ConfigError(
        f"{VARIABLE} {shown_path(directory, VARIABLE)}: {reason}; it must be a directory with {TOKEN} and {CA}"
    )


def labelled_lease() -> str:
    """Return the lease that the pod's label names, or an empty string, with the errors of :func:`read`."""
    return "" if (label := read(LEASE)) in ("", "false") else f"{read(NAMESPACE)}/{label}"


def created_s() -> float:
    """Return the Unix time at which the kubelet has set up this pod, or 0, with the errors of :func:`find`.

    Each file is a link that the kubelet creates once, so the time survives a renewal and a restart of the container.
    """
    path = find(POD_UID)
    return path.lstat().st_mtime if path is not None else 0.0


def read(name: str) -> str:
    """Return the text of a file, or an empty string if :func:`find` finds none.

    Raises:
        ConfigError: The directory or the file cannot be read.
    """
    path = find(name)
    return read_text(path, VARIABLE, FILE_BYTES_MAX).strip() if path is not None else ""
