"""The deadlines at which the watchdog stops CMD. All times are CLOCK_BOOTTIME milliseconds."""

from typing import NamedTuple


class Deadlines(NamedTuple):
    """The signal deadlines for one execution of CMD.

    Attributes:
        soft_ms: When to send SIGTERM to CMD.
        hard_ms: When to send SIGKILL to CMD.
        is_stopping: Whether SIGTERM has already been sent.
    """

    soft_ms: float
    hard_ms: float
    is_stopping: bool = False

    def renewed(self, soft_ms: float, hard_ms: float) -> Deadlines:
        """Return the deadlines after a lease renewal. They are extended even if CMD has already received SIGTERM."""
        return Deadlines(soft_ms, hard_ms, self.is_stopping)

    def stopping(self, hard_ms: float) -> Deadlines:
        """Return the deadlines that apply once SIGTERM has been sent. ``hard_ms`` can only make SIGKILL earlier."""
        return self._replace(hard_ms=min(self.hard_ms, hard_ms), is_stopping=True)

    def due_ms(self) -> float:
        """Return the time at which the watchdog must send the next signal."""
        return self.hard_ms if self.is_stopping else min(self.soft_ms, self.hard_ms)

    def is_late(self, now_ms: float) -> bool:
        """Return whether a deadline has passed and CMD has not been sent SIGTERM yet."""
        return not self.is_stopping and now_ms >= self.due_ms()

    def must_kill(self, now_ms: float) -> bool:
        """Return whether the SIGKILL deadline has been reached."""
        return now_ms >= self.hard_ms
