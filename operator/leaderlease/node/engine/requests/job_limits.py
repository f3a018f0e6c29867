"""Limits the number of records of scheduled jobs, in constant time for each new job (J4).

A node counts its own copies. They may lag, or not be chosen.
"""

from collections import defaultdict
from itertools import takewhile
from typing import Final

from leaderlease.base.parsing.names import split_part
from leaderlease.errors import CauseCode, Refusal
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.grants.declarations import Declarations
from leaderlease.paxos.register import Record
from leaderlease.wire.session.job_records import JOBS_MAX

PERIOD: Final = "p/"
"""The prefix of the registers that hold the records."""
UNDECLARED: Final = ""
"""Stands for all single leases without a declaration, which share one limit."""


class JobLimits:
    """The jobs that count against each limit."""

    def __init__(self, driver: Driver, declarations: Declarations) -> None:
        self._driver = driver
        self._declarations = declarations
        self._jobs: defaultdict[str, set[str]] = defaultdict(set)
        """The names of the jobs with a record, by their set or ``UNDECLARED``."""
        self.begin()

    def begin(self) -> None:
        """Count the records that this member has after its start, or has copied for a new epoch."""
        self._jobs.clear()
        for key in takewhile(lambda key: key.startswith(PERIOD), self._driver.acceptor.keys_after(PERIOD)):
            self._count(key.removeprefix(PERIOD))

    def on_accepted(self, record: Record) -> None:
        """Count a new record."""
        if record.key.startswith(PERIOD):
            self._count(record.key.removeprefix(PERIOD))

    def on_declared(self, name: str) -> None:
        """Count the record of a single lease only while that lease has no declaration."""
        self._jobs[UNDECLARED].discard(name)
        self._count(name)

    def refusal(self, name: str) -> Refusal | None:
        """Return why this node stores no record for a job that had none when it was read, or None."""
        owner = self._owner(name)
        jobs = () if owner is None else self._jobs.get(owner, ())
        # Another replica can have added this very job since that read.
        if len(jobs) < JOBS_MAX or name in jobs:
            return None
        if owner == UNDECLARED:
            who, advice = "undeclared leases have", "declare this lease"
        else:
            who, advice = f"{owner} has", "declare a set with another name"
        text = (
            f"{name}: {who} the records of {JOBS_MAX:,} jobs already; {advice}. Each name keeps its record, so "
            "put only lasting values into names, such as a tenant, and no date or ID of a request"
        )
        return Refusal(CauseCode.NOT_ADMITTED, text, "jobs")

    def _count(self, name: str) -> None:
        register, owner = self._driver.acceptor.registers.get(PERIOD + name), self._owner(name)
        if register is not None and register.value is not None and owner is not None:
            self._jobs[owner].add(name)

    def _owner(self, name: str) -> str | None:
        """Return the limit against which a job counts. A declared single lease has none."""
        parent, key = split_part(name)
        if key:
            return parent
        return UNDECLARED if self._declarations.covering(name) is None else None
