"""Simulates Windows by removing the Python features that are unavailable there.

Import this module after the standard library and before ``leaderlease``.
"""

import asyncio
import os
import signal
import sys
import time
from collections.abc import Sequence
from types import ModuleType
from typing import NoReturn

MODULES = ("fcntl", "grp", "pty", "pwd", "resource", "syslog", "termios", "tty", "uvloop")
SIGNALS = ("HUP", "KILL", "PIPE", "QUIT", "CHLD", "TSTP", "TTIN", "TTOU", "USR1", "USR2", "WINCH", "XFSZ")
CALLS = (
    "fork",
    "getgid",
    "getpgid",
    "getpgrp",
    "getuid",
    "geteuid",
    "killpg",
    "setpgid",
    "setsid",
    "uname",
    "set_blocking",
    "O_CLOEXEC",
    "O_DIRECTORY",
    "O_NONBLOCK",
)


class _Missing:
    def find_spec(self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None) -> None:
        if name in MODULES:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)


def _not_implemented(*_: object, **__: object) -> NoReturn:
    raise NotImplementedError


for name in MODULES:
    sys.modules.pop(name, None)
sys.meta_path.insert(0, _Missing())
for holder, names in (
    (os, CALLS),
    (signal, [*(f"SIG{name}" for name in SIGNALS), "pthread_sigmask"]),
    (time, [name for name in dir(time) if name.startswith(("CLOCK_", "clock_"))]),
):
    for name in names:
        if hasattr(holder, name):
            delattr(holder, name)
for name in ("add_signal_handler", "remove_signal_handler"):
    setattr(asyncio.SelectorEventLoop, name, _not_implemented)
