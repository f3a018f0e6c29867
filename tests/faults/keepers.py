"""Starts and monitors keepers: processes that hold leases throughout a test (``support.keeper``)."""

import signal
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from support.keeper import Plan, Report
from support.losses import lost_at_ms
from support.processes import Place, Process, boot_ms
from support.promise import Holding, Timing
from support.waiting import until
from support.witness import Watched


class Keeper(Process):
    """A process that holds leases throughout a test. The process name is also the namespace of its leases."""

    def __init__(self, place: Place, folder: Path, name: str, plan: Plan) -> None:
        super().__init__(place, folder / f"{name}.log")
        self.leases = len(plan.sessions) * plan.leases
        self.timing = Timing(plan.duration_ms)
        self._report = folder / f"{name}.report"
        path = folder / f"{name}.plan"
        path.write_bytes(msgspec.json.encode(plan))
        self.launch([sys.executable, "-m", "support.keeper", str(path)])

    def report(self) -> Report:
        """Request a new lease report from the process and return it."""
        until(f"{self.name} has started", self._has_reported)
        self._report.unlink()
        self.signal(signal.SIGUSR1)
        until(f"{self.name} reports", self._has_reported)
        return msgspec.json.decode(self._report.read_bytes(), type=Report)

    def holds_all(self, renewed_after_ms: float = 0.0) -> bool:
        """Return whether the process holds all its leases and has renewed each one since ``renewed_after_ms``."""
        wanted_ms = max(boot_ms(), renewed_after_ms + self.timing.duration_ms)
        return sum(not one.lost_ms and one.valid_until_ms > wanted_ms for one in self.report().terms) == self.leases

    def holdings(self, report: Report) -> list[Holding]:
        """Return a ``Holding`` record, for the availability checker, of each term in which the process held a lease.

        An expired lease counts as lost even if the process did not detect the expiry.
        """
        return [
            Holding(
                holder=self.name,
                lease=one.lease,
                timing=self.timing,
                since_ms=one.since_ms,
                until_ms=lost_at_ms(self.timing, one.valid_until_ms, one.lost_ms or report.at_ms),
                is_lost=bool(one.lost_ms) or one.valid_until_ms < report.at_ms,
            )
            for one in report.terms
        ]

    def _has_reported(self) -> bool:
        assert self.is_running, f"{self.name} ended:\n{self.tail(30)}"
        return self._report.exists()


def watched(processes: Iterable[Process], with_journals: Sequence[Process] = ()) -> dict[int, Watched]:
    """Return the running processes by PID, for a ``Witness`` to monitor."""
    return {
        life.pid: Watched(one.name, writes_journal=one in with_journals)
        for one in (*processes, *with_journals)
        if (life := one.process) is not None and life.returncode is None
    }
