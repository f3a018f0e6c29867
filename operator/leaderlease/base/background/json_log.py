"""Turns everything that the process writes into JSON records on standard error.

- A record is one line of ASCII, and is written or dropped as a whole.
- Secrets are redacted before a text is shortened or encoded, which is why this is not a library's handler.
- The file descriptors stay as they are, so the output of child processes is untouched.

Keep this module's imports minimal, because ``leaderlease run`` loads it before forking the watchdog process.
"""

import contextlib
import io
import logging
import os
import select
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any, Final

from leaderlease.base.log_fields import ATTRIBUTE, Extra, Fields
from leaderlease.base.parsing.values import printable
from leaderlease.errors import conceal

LINE_BYTES_MAX: Final = 16_000
"""The longest record. Container runtimes split lines at 16 KiB."""
SHARED_LINE_BYTES_MAX: Final = 4_096
"""The longest record if another process shares the pipe. Linux does not interleave writes up to this size."""
CUT: Final = " [...] "
"""Replaces the middle of a text that is too long."""
_STDERR: Final = 2
_LEVELS: Final = (logging.CRITICAL, logging.ERROR, logging.WARNING, logging.INFO)


class JsonLog(logging.Handler):
    """A log handler that writes each record as one JSON object.

    Attributes:
        send: Writes one encoded line. It blocks until ``queue_stderr`` replaces it.
        common: The fields that every record has.
    """

    def __init__(self, line_bytes_max: int) -> None:
        # With text logs, the watchdog does not need this module.
        from json import JSONEncoder

        super().__init__()
        self.send: Callable[[bytes], object] = _send_now
        self.common: Fields = {}
        self._line_bytes_max = line_bytes_max
        self._to_json = JSONEncoder(separators=(",", ":")).encode

    def emit(self, record: logging.LogRecord) -> None:
        """Write a record. If it cannot be formatted, write an error that names the log call."""
        try:
            fields = dict(getattr(record, ATTRIBUTE, ()))
            error = record.exc_info[1] if record.exc_info else None
            fields["traceback"] = _traceback(error) + (record.stack_info or "")
            self.write(record.levelno, record.name, record.getMessage(), fields=fields, at_s=record.created)
        except Exception as failure:  # noqa: BLE001
            self.write_error(f"could not format the log record from {record.pathname}:{record.lineno}", failure)

    def write(self, level: int, logger: str, text: str, *, fields: Fields | None = None, at_s: float = 0.0) -> None:
        """Write a record, whatever the log level is."""
        line = self.encode(level, logger, text, fields=fields, at_s=at_s)
        if not sys.is_finalizing():
            self.send(line)
        elif select.select([], [_STDERR], [], 0)[1]:
            # The queue's thread no longer runs.
            _send_now(line)

    def write_error(self, text: str, error: BaseException | None, level: int = logging.ERROR) -> None:
        """Write a record for an exception that no code has handled."""
        summary = "".join(traceback.format_exception_only(error)).strip()
        self.write(level, "python", f"{text}: {summary}", fields={"traceback": _traceback(error)})

    def encode(self, level: int, logger: str, text: str, *, fields: Fields | None = None, at_s: float = 0.0) -> bytes:
        """Return the line for a record. Its longest texts are shortened until it fits."""
        seconds, micros = divmod(int((at_s or time.time()) * 1e6), 1_000_000)
        record: Fields = {
            "ts": f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(seconds))}.{micros:06}Z",
            "level": logging.getLevelName(next((one for one in _LEVELS if level >= one), logging.DEBUG)).lower(),
            "logger": _clean(logger),
            "msg": _clean(text),
        }
        for key, value in (self.common | (fields or {})).items():
            if value:
                record[key] = _clean(value) if isinstance(value, str) else value
        while len(line := self._to_json(record)) >= self._line_bytes_max:
            key = max(record, key=lambda one: len(self._to_json(record[one])))
            longest = str(record[key])
            kept = min(len(longest), self._line_bytes_max) * 2 // 5
            record[key] = longest[:kept] + CUT + longest[-kept:]
        return f"{line}\n".encode()


class _Printed(io.RawIOBase):
    """A stream that turns each printed text into a record."""

    def __init__(self, log: JsonLog, name: str, *, descriptor: int, level: int) -> None:
        self._log = log
        self._name = name
        self._descriptor = descriptor
        self._level = level

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def write(self, buffer: Any, /) -> int:
        data = bytes(buffer)
        if text := data.decode(errors="backslashreplace").rstrip():
            self._log.write(self._level, self._name, text)
        return len(data)


active: JsonLog | None = None
"""The log of this process, or None if it logs text."""


def start(line_bytes_max: int = LINE_BYTES_MAX) -> None:
    """Write log records, warnings, unhandled exceptions and printed text as JSON until the process exits."""
    global active
    if active is not None:
        return
    active = log = JsonLog(line_bytes_max)
    logging.basicConfig(handlers=[log], force=True)
    logging.captureWarnings(True)
    for name, descriptor, level in (("stdout", 1, logging.INFO), ("stderr", _STDERR, logging.WARNING)):
        raw: Any = _Printed(log, name, descriptor=descriptor, level=level)
        setattr(sys, name, io.TextIOWrapper(raw, "utf-8", "backslashreplace", line_buffering=True))

    def on_thread_error(failed: threading.ExceptHookArgs) -> None:
        if failed.exc_type is not SystemExit:
            log.write_error(f"uncaught exception in thread {threading.current_thread().name}", failed.exc_value)

    sys.excepthook = lambda _kind, error, _frames: log.write_error("uncaught exception", error, logging.CRITICAL)
    sys.unraisablehook = lambda failed: log.write_error(failed.err_msg or "ignored exception", failed.exc_value)
    threading.excepthook = on_thread_error


def tell(level: int, logger: str, text: str, *, plain: str, extra: Extra | None = None) -> None:
    """Write a message that no log level hides: ``text`` as a JSON record, or ``plain`` if the process logs text."""
    if active is None:
        print(plain, file=sys.stderr, flush=True)
    else:
        active.write(level, logger, text, fields=extra[ATTRIBUTE] if extra else None)


def _clean(text: str) -> str:
    """Redact secrets. Escape control characters, and lone surrogates, which strict JSON parsers reject."""
    return printable(conceal(text)).rstrip("\n").encode(errors="backslashreplace").decode()


def _traceback(error: BaseException | None) -> str:
    return "" if error is None else "".join(traceback.format_exception(error))


def _send_now(line: bytes) -> None:
    with contextlib.suppress(OSError):
        while line:
            line = line[os.write(_STDERR, line) :]
