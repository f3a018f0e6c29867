"""Calls scheduled jobs in a period of the past, and reads their records."""

import json
from collections.abc import Iterable
from typing import Any

from compat.mixed import CLIENTS
from compat.sdk import fields
from compat.shell import Shell
from leaderlease.client.queries import read_record
from support.processes import Quorum

DAY_S = 86_400
PERIOD_S = 19_675 * DAY_S
"""The start of 2023-11-14 in UTC. Nodes refuse a period ahead of their clock, and this one is behind every clock."""
BERLIN_TICK_S = PERIOD_S + 5_400
"""02:30 of that day in Berlin."""


def call_jobs(shell: Shell, *calls: str, period_s: int = PERIOD_S) -> list[str]:
    """Make calls of the form ``NAME=ENDING`` at noon of a daily period, and return the names of those that started."""
    ran = shell.python(CLIENTS / "call_jobs.py", str(period_s + DAY_S // 2), *calls)
    assert ran.code == 0, ran.err
    started = json.loads(ran.out)
    assert [period for _, period in started] == [period_s] * len(started)
    return [name for name, _ in started]


def records(quorum: Quorum, names: Iterable[str]) -> dict[str, Any]:
    """Return the record of each job, as a majority has it."""

    async def read(client: Any) -> dict[str, Any]:
        return {name: fields(await read_record(client, name)) for name in names}

    return quorum.ask(read)
