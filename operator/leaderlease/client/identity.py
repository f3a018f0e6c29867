"""The identity under which ``Elector`` and ``leaderlease run`` compete unless they are given one."""

import os
import socket


def default_identity() -> str:
    """Return the name of this pod, by which the operator finds the holder, or else the identity of this process."""
    return os.environ.get("POD_NAME") or process_identity(os.getpid())


def process_identity(pid: int) -> str:
    """Return the default identity of a process on this host, outside a pod."""
    return f"{socket.gethostname()}-{pid}"
