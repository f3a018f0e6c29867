"""Non-blocking replacements for standard error and standard output.

Logs, warnings, tracebacks and ``print`` all use these streams. ``O_NONBLOCK`` is not set on the file descriptors,
because it would also affect other processes that share them.
"""

import io
import logging
import os
import select
import sys
from typing import Any, TextIO

from leaderlease.base.background import json_log
from leaderlease.base.background.log_queue import NOTICE, LogQueue


class _Queued(io.RawIOBase):
    """A stream that writes to a file descriptor from a background thread.

    Args:
        is_log: If true, write errors are suppressed and the lines are counted as dropped. If false, a write error is
            raised no later than the next write, and dropped lines are reported on standard error.
    """

    def __init__(self, descriptor: int, *, is_log: bool) -> None:
        self._descriptor = descriptor
        self._is_log = is_log
        self._error: OSError | None = None
        # Keep the thread alive, because the log matters most when no new thread can be started.
        self._backlog = LogQueue("log", self._report_dropped, linger_s=None)

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def write(self, buffer: Any, /) -> int:
        if data := bytes(buffer):
            self._backlog.put(lambda: self._send(data), len(data), max(1, data.count(b"\n")))
        error, self._error = self._error, None
        if error is not None:
            raise error
        return len(data)

    def _report_dropped(self, lines: int) -> None:
        if json_log.active is not None:
            self._send(json_log.active.encode(logging.WARNING, "leaderlease", NOTICE % lines))
        elif self._is_log:
            self._send(f"leaderlease: warning: {NOTICE % lines}\n".encode())
        else:
            sys.stderr.write(f"leaderlease: warning: standard output: {NOTICE % lines}\n")

    def _send(self, data: bytes) -> None:
        while data:
            try:
                data = data[os.write(self._descriptor, data) :]
            except BlockingIOError:
                # Another process has set O_NONBLOCK.
                select.select([], [self._descriptor], [])
            except OSError as error:
                self._backlog.dropped += data.count(b"\n")
                self._error = None if self._is_log else error
                return


def queue_stderr() -> None:
    """Make ``sys.stderr`` write through a queue, unless the program has replaced the stream."""
    if json_log.active is not None:
        json_log.active.send = _Queued(sys.stderr.fileno(), is_log=True).write
    elif sys.__stderr__ is not None and sys.stderr is sys.__stderr__:
        sys.stderr = _queue_stream(sys.stderr, is_log=True)


def queue_stdout() -> None:
    """Make ``sys.stdout`` write through a queue, unless the program has replaced the stream."""
    if sys.__stdout__ is not None and sys.stdout is sys.__stdout__:
        sys.stdout = _queue_stream(sys.stdout, is_log=False)


def _queue_stream(stream: TextIO, *, is_log: bool) -> TextIO:
    stream.flush()
    raw: Any = _Queued(stream.fileno(), is_log=is_log)
    return io.TextIOWrapper(raw, stream.encoding, "backslashreplace", line_buffering=True)
