"""Simulates macOS by removing the Python features that are unavailable there. Import it from ``sitecustomize``."""

import builtins
import ctypes
import errno
import io
import os
import select
import socket
import sys
import sysconfig
import time
import urllib.request  # noqa: F401 - on macOS, it would import a module that is missing here
from typing import Any

_open = io.open


class _Library(ctypes.CDLL):
    def __getitem__(self, name: str) -> Any:
        if name in ("prctl", "memfd_create"):
            raise AttributeError(f"{name}: symbol not found")
        return super().__getitem__(name)


def _open_without_proc(file: Any, *others: Any, **named: Any) -> Any:
    if str(file).startswith(("/proc/", "/sys/")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), file)
    return _open(file, *others, **named)


sysconfig.get_config_vars()  # They come from a module that is named after the platform.
sys.platform = "darwin"
ctypes.CDLL = _Library
builtins.open = io.open = _open_without_proc
for holder, names in (
    (os, ("fdatasync", "memfd_create", "pidfd_open", "pipe2", "posix_fallocate", "sched_getaffinity", "waitid")),
    (select, ("POLLRDHUP",)),
    (socket, ("TCP_INFO", "TCP_KEEPIDLE", "TCP_USER_TIMEOUT")),
    (time, ("CLOCK_BOOTTIME",)),
):
    for name in names:
        if hasattr(holder, name):
            delattr(holder, name)
