"""Prints the wrapper's own messages. Standard output belongs to CMD."""

import contextlib
import logging

from leaderlease.base.background import json_log
from leaderlease.base.log_fields import Extra
from leaderlease.base.parsing.values import printable_line
from leaderlease.errors import conceal


def print_error(text: str, *, level: int = logging.WARNING, extra: Extra | None = None) -> None:
    """Print one line on standard error. Only a JSON log shows ``level`` and ``extra``."""
    # Standard error may be closed; that must not end the supervision.
    with contextlib.suppress(OSError, ValueError):
        json_log.tell(
            level, "leaderlease.run", text, plain=f"leaderlease: {printable_line(conceal(text))}", extra=extra
        )
