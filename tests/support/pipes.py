"""A pipe whose reader has stalled, like a blocked log collector."""

import contextlib
import os

from support.waiting import until


class Pipe:
    """A pipe that is read only on request. Pass ``inlet`` to a process as its output."""

    def __init__(self) -> None:
        self._outlet, self.inlet = os.pipe()
        os.set_blocking(self._outlet, False)
        self._text = ""

    def fill(self) -> None:
        """Fill the pipe buffer completely, without changing the flags of ``inlet``."""
        other = os.open(f"/proc/self/fd/{self.inlet}", os.O_WRONLY | os.O_NONBLOCK)
        with contextlib.suppress(BlockingIOError):
            while True:
                os.write(other, b"\n")
        os.close(other)

    def lines(self) -> list[str]:
        """Read the available data, and return all lines so far, except the blank ones from ``fill``."""
        with contextlib.suppress(BlockingIOError):
            while True:
                self._text += os.read(self._outlet, 1 << 16).decode()
        return [line for line in self._text.split("\n")[:-1] if line]

    def until(self, text: str) -> str:
        """Read until a line contains ``text``, and return that line."""
        return until(f"a line with {text!r}", lambda: next((line for line in self.lines() if text in line), ""))

    def close(self) -> None:
        os.close(self._outlet)
        os.close(self.inlet)
