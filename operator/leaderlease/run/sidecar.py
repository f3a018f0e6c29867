"""Recognises a pod that got a sidecar although it uses ``leaderlease run``.

Injection refuses such a pod, but it cannot see the entrypoint of an image.
"""

import os
from pathlib import Path

import msgspec

from leaderlease.client.transport import pod_directory


class _Lease(msgspec.Struct):
    lease: str


class _File(msgspec.Struct):
    leases: dict[str, _Lease]


def competes_for(name: str) -> bool:
    """Return whether the pod has a sidecar whose status file lists a lease of this name."""
    if not pod_directory.has_sidecar():
        return False
    try:
        found = msgspec.json.decode(Path(os.environ[pod_directory.VARIABLE_FILE]).read_bytes(), type=_File)
    except OSError, msgspec.DecodeError:
        return False
    return any(one.lease == name for one in found.leases.values())
