"""Descriptors of processes. conda-forge builds Python without ``os.pidfd_open`` and ``signal.pidfd_send_signal``."""

import ctypes
import os
import signal

# The numbers of these system calls are the same on amd64 and arm64.
PIDFD_SEND_SIGNAL = 424
PIDFD_OPEN = 434


def of(pid: int) -> int:
    """Return a descriptor that becomes readable when the process has ended."""
    return _call(PIDFD_OPEN, pid, 0)


def kill(descriptor: int) -> None:
    """Kill the process, and never a later one with the same ID."""
    _call(PIDFD_SEND_SIGNAL, descriptor, signal.SIGKILL, 0, 0)


def _call(*arguments: int) -> int:
    result: int = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
