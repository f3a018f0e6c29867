"""When the watchdog ends CMD. All times are CLOCK_BOOTTIME milliseconds."""

from typing import NamedTuple


class Deadlines(NamedTuple):
    """The deadlines of one run of CMD.

    Attributes:
        soft_ms: When CMD gets SIGTERM.
        hard_ms: When CMD gets SIGKILL.
        is_stopping: CMD has had its SIGTERM.
    """

    soft_ms: float
    hard_ms: float
    is_stopping: bool = False

    def renewed(self, soft_ms: float, hard_ms: float) -> "Deadlines":
        """Return the deadlines after a renewal, which also gives more time to a CMD that is stopping."""
        return Deadlines(soft_ms, hard_ms, self.is_stopping)

    def stopping(self, hard_ms: float) -> "Deadlines":
        """Return the deadlines after SIGTERM. ``hard_ms`` can bring SIGKILL forward, but cannot delay it."""
        return self._replace(hard_ms=min(self.hard_ms, hard_ms), is_stopping=True)

    def due_ms(self) -> float:
        """Return when the watchdog must act next."""
        return self.hard_ms if self.is_stopping else min(self.soft_ms, self.hard_ms)

    def is_late(self, now_ms: float) -> bool:
        """Return whether a deadline has passed before CMD was asked to stop."""
        return not self.is_stopping and now_ms >= self.due_ms()

    def must_kill(self, now_ms: float) -> bool:
        """Return whether CMD may not run any longer."""
        return now_ms >= self.hard_ms
