"""Decides, from the record of a scheduled job, what one of its callers does (J2, J3)."""

from dataclasses import dataclass
from typing import Self

from leaderlease.client.core.ticks import Tick
from leaderlease.wire.session.job_records import FAILED, STARTS_MAX, SUCCEEDED, JobRecord


@dataclass(frozen=True, slots=True)
class Period:
    """The period of one call.

    Attributes:
        start_s: Its start, in whole Unix seconds.
        starts_max: How often the job may start in it.
    """

    start_s: int
    starts_max: int

    @classmethod
    def of(cls, tick: Tick, *, at_most_once: bool = False) -> Self:
        """Return the period that begins with a tick."""
        return cls(tick.start_s, 1 if at_most_once else STARTS_MAX)

    def is_over(self, record: JobRecord) -> bool:
        """Return whether this period has a result, or a later one has begun. That is final, so it needs no lease."""
        return record.rank >= (self.start_s, FAILED)

    def next_start(self, record: JobRecord) -> int | None:
        """Return the step that a holder records before it starts the job, or None if the job may not start again.

        Args:
            record: The answer to a read that was sent after the grant.
        """
        if record.rank >= (self.start_s, self.starts_max):
            return None
        return record.step + 1 if record.start_s == self.start_s else 1

    def is_own_start(self, answer: JobRecord, step: int) -> bool:
        """Return whether the answer to a start is that start. A former holder's late result can arrive before it."""
        return answer.rank == (self.start_s, step)

    def lacks_success(self, record: JobRecord) -> bool:
        """Return whether a call that is skipped leaves this period as the latest one, and without a success."""
        return record.start_s == self.start_s and record.step != SUCCEEDED
