"""What a process remembers of its calls of a job, so that a skipped call hides neither dropped work nor a failure.

None of this decides whether a job runs. It keeps no argument and no exception, only a hash.

Any thread may call. There is no lock, because a fork or a signal handler could meet it while it is held. Instead, each
step is one operation of a dictionary.
"""

import os
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

from leaderlease.client.jobs.fields import Filled, Template
from leaderlease.errors import ConfigError, JobFailed

JOBS_MAX: Final = 10_000
"""How many jobs are remembered, and how many warnings. The oldest is forgotten first."""
PERIODS_MAX: Final = 2
"""How many periods of a job are remembered. At a boundary, calls of two periods arrive in any order."""


@dataclass(slots=True)
class _Period:
    """The calls of one job in one period.

    Attributes:
        fingerprint: That of the latest call that has run the job here, or else that of the first call.
        has_raised: Whether that run has raised an exception.
        captured: That of the first call.
    """

    fingerprint: int
    captured: int
    has_raised: bool = False


_jobs: Final[dict[Hashable, dict[int, _Period]]] = {}
_warned: Final[dict[Hashable, object]] = {}


class CallMemory:
    """Compares one call, which begins now, with the earlier ones of this process.

    Args:
        name: The stored name of the call.
        quorum: Tells quorums apart, such as those of two tests. Each has its own records.
        period_s: The start of the call's period.
        captured: A hash of the values that the function carries along. Unlike arguments, they may be of no importance.
    """

    def __init__(
        self, template: Template, filled: Filled, *, name: str, quorum: Hashable, period_s: int, captured: int = 0
    ) -> None:
        self._template = template
        self._filled = filled
        self._name = name
        self._scope = (os.getpid(), quorum)
        periods = _kept(_jobs, (self._scope, name), {}, JOBS_MAX)
        self._period = _kept(periods, period_s, _Period(filled.fingerprint, captured), PERIODS_MAX)
        self._is_other_copy = self._period.captured != captured
        self._is_retry = self._period.has_raised

    def note_start(self) -> None:
        """Note that this call runs the job."""
        self._period.fingerprint, self._period.has_raised = self._filled.fingerprint, False

    def note_exception(self) -> None:
        """Note that the job has raised an exception."""
        self._period.has_raised = True

    def refuse_dropped_work(self) -> None:
        """For a call that is skipped, raise ``ConfigError`` if its arguments prove that it stands for other work."""
        if self._period.fingerprint != self._filled.fingerprint:
            raise ConfigError(
                f"{self._name}: this call would be skipped, although its arguments differ from those of an "
                f"earlier call in this period; {self._template.advice(self._filled)}"
            )

    def refuse_retry(self) -> None:
        """For a call that ends without a success of its period, raise ``JobFailed`` if it began after an exception."""
        if self._is_retry:
            raise JobFailed(
                f"{self._name}: the job has raised an exception in this period, and this call has not run it "
                "again; to retry, do so inside the job"
            )

    def warning(self) -> str:
        """For a call that is skipped, return a warning if it may stand for other work. Each job gets only one."""
        filled = self._filled
        if not (filled.others or filled.is_ambiguous or self._is_other_copy):
            return ""
        if _kept(_warned, (self._scope, self._template.text), mark := object(), JOBS_MAX) is not mark:
            return ""
        if self._is_other_copy:
            return (
                "a call is skipped, although its closure, partial or self has other values than that of an earlier "
                "call in this period; for a run for each value, give each function a name of its own"
            )
        why = f"does not contain {', '.join(filled.others)}" if filled.others else "also fits other values"
        return f"a call is skipped whatever its arguments, because its name {why}; {self._template.advice(filled)}"


def _kept[K, V](table: dict[K, V], key: K, new: V, most: int) -> V:
    """Return the entry of a key, or add the new one and forget the oldest beyond ``most``."""
    found = table.setdefault(key, new)
    if len(table) > most:
        for oldest in list(table)[:-most]:
            table.pop(oldest, None)
    return found
