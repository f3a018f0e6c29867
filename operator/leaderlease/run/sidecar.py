"""Recognises a pod that got a sidecar although it uses ``leaderlease run``.

Injection refuses such a pod, but it cannot see the entrypoint of an image.
"""

import os
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.client.transport import pod_directory
from leaderlease.conventions.endpoint import VARIABLE_HOST

VARIABLE_FILE: Final = "LEADERLEASE_FILE"
ADVICE: Final = 'this pod has a sidecar; to use `leaderlease run`, set the annotation leaderlease.dev/sidecar: "false"'


class _Lease(msgspec.Struct):
    lease: str


class _File(msgspec.Struct):
    leases: dict[str, _Lease]


def is_in_pod() -> bool:
    """Return whether this process runs in a pod that was injected with a sidecar."""
    has_file = bool(os.environ.get(VARIABLE_FILE))
    return has_file and VARIABLE_HOST in os.environ and pod_directory.VARIABLE not in os.environ


def competes_for(name: str) -> bool:
    """Return whether the pod has a sidecar whose status file lists a lease of this name."""
    if not is_in_pod():
        return False
    try:
        found = msgspec.json.decode(Path(os.environ[VARIABLE_FILE]).read_bytes(), type=_File)
    except OSError, msgspec.DecodeError:
        return False
    return any(one.lease == name for one in found.leases.values())
