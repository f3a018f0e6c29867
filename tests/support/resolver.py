"""A fake DNS resolver that replaces the system resolver for ``*.test`` names."""

import socket
import threading
from typing import Any

import pytest

from leaderlease.base.net.dns import Names


class Resolver:
    """Resolves every name to 127.0.0.1, unless ``answers`` maps the name to another address or an error number.

    Attributes:
        answering: An event that blocks all lookups while it is not set.
        delay_s: The time that each lookup takes.
        asked: The hostnames of all lookups started so far.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.answers: dict[str, str | int] = {}
        self.asked: list[str] = []
        self.delay_s = 0.0
        self.answering = threading.Event()
        self.answering.set()
        self._real = socket.getaddrinfo
        monkeypatch.setattr(socket, "getaddrinfo", self._look_up)
        monkeypatch.setattr(Names, "_recent", {})

    def _look_up(self, host: Any, port: Any, *more: Any, **options: Any) -> Any:
        if not str(host).endswith(".test") or options.get("flags") == socket.AI_NUMERICHOST:
            return self._real(host, port, *more, **options)
        self.asked.append(host)
        self.answering.wait(120)
        threading.Event().wait(self.delay_s)
        answer = self.answers.get(host, "127.0.0.1")
        if isinstance(answer, int):
            raise socket.gaierror(answer, "no address")
        return self._real(answer, port, *more, **options)
