"""The size limit and the clock of the messages that a watchdog receives.

They are not in ``watchdog.py``, so that a sidecar does not load that module and ``ctypes``.
"""

import time
from typing import Final

MESSAGE_BYTES_MAX: Final = 65_536
"""Maximum size of a message between wrapper and watchdog. CMD's environment variables are the largest part."""


def boot_ms() -> float:
    """Read CLOCK_BOOTTIME, in milliseconds."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6
