"""Calls the application's log handlers in a thread, so that a blocked handler cannot stall lease renewals.

- Records keep their order, fields and context variables. A fast handler receives the record before the logging call
  returns.
- A message is always one line, even if it contains user-supplied text.
"""

import contextvars
import logging
from collections.abc import Callable
from typing import Final

from leaderlease.base.background.log_queue import NOTICE, LogQueue
from leaderlease.base.parsing.values import printable_line

_backlog: Final = LogQueue(
    "leaderlease log", lambda lines: logging.getLogger("leaderlease.session").warning(NOTICE, lines), linger_s=0.0
)


def relay(*names: str) -> None:
    """Route log records from the named loggers through the background logging thread."""
    for name in names:
        # Insert this filter first, so that the application's filters run only in the thread.
        logging.getLogger(name).filters.insert(0, _divert)


def log_later(log: Callable[[], object]) -> None:
    """Call ``log`` in the logging thread, with the caller's context variables."""
    context = contextvars.copy_context()
    _backlog.put(lambda: context.run(log), 0)


def _divert(record: logging.LogRecord) -> bool:
    if _backlog.worker.is_this_thread:
        return True
    text = record.getMessage()
    if (line := printable_line(text)) != text:
        record.msg = line
        record.args = ()
    log_later(lambda: logging.getLogger(record.name).handle(record))
    return False
