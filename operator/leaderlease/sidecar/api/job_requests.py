"""Parses the bodies of the requests below ``/v1/jobs``. Each error names its field."""

from collections.abc import Callable
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec

from leaderlease.base.http.messages import HttpError
from leaderlease.base.parsing.values import parse_choice, refuse
from leaderlease.client import arguments
from leaderlease.client.core.due_ticks import Plan
from leaderlease.client.jobs.turns import parse_plan
from leaderlease.errors import ConfigError
from leaderlease.sidecar.api.bodies import decode_body
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED

AGE_MAX_MS: Final = 10**12
"""Over 30 years, and less than a Unix time in milliseconds, which a caller may send by mistake."""
PLANS_MAX: Final = 256
"""How many parsed schedules are remembered."""
STEPS: Final = {"succeeded": SUCCEEDED, "failed": FAILED}
NEXT_EXAMPLE: Final = '{"name": "jobs/report", "schedule": "30 2 * * *", "timezone": "UTC", "age_ms": 0}'
FINISH_EXAMPLE: Final = '{"name": "jobs/report", "tick": 1800000000, "id": "ID", "result": "succeeded"}'


class _NextBody(msgspec.Struct, forbid_unknown_fields=True):
    name: str
    schedule: str | int | float
    age_ms: int | float
    timezone: str | None = None
    max_delay: str | int | float | None = None
    at_most_once: bool = False


class _FinishBody(msgspec.Struct, forbid_unknown_fields=True):
    name: str
    tick: int | float
    id: str
    result: str


class Next(NamedTuple):
    """A request for a turn. ``age_s`` is for how long the caller has had the job."""

    name: str
    plan: Plan
    age_s: float


class Finish(NamedTuple):
    """The result of a run, as a step of the job's record."""

    name: str
    tick_s: int
    lock_id: str
    step: int


def parse_next(body: bytes, full_name: Callable[[str], str]) -> Next:
    """Return a request for a turn, with the stored name from ``full_name``. Otherwise raise ``HttpError``."""
    fields = decode_body(body, _NextBody, NEXT_EXAMPLE)
    try:
        name = full_name(fields.name)
        if not 0 <= fields.age_ms <= AGE_MAX_MS:
            refuse("age_ms", fields.age_ms, f"the milliseconds since the caller has had the job, 0 to {AGE_MAX_MS}")
    except ConfigError as error:
        raise HttpError(400, str(error)) from None
    plan = _plan_or_error(fields.schedule, fields.timezone, fields.max_delay, fields.at_most_once)
    if isinstance(plan, str):
        raise HttpError(400, plan)
    return Next(name, plan, fields.age_ms / 1_000)


def parse_finish(body: bytes, full_name: Callable[[str], str]) -> Finish:
    """Like :func:`parse_next`, for a result."""
    fields = decode_body(body, _FinishBody, FINISH_EXAMPLE)
    try:
        return Finish(
            name=full_name(fields.name),
            tick_s=arguments.integer(fields.tick, "tick", least=1),
            lock_id=fields.id,
            step=STEPS[parse_choice(fields.result, "result", tuple(STEPS))],
        )
    except ConfigError as error:
        raise HttpError(400, str(error)) from None


@lru_cache(maxsize=PLANS_MAX)
def _plan_or_error(
    schedule: str | float, timezone: str | None, max_delay: str | float | None, at_most_once: bool
) -> Plan | str:
    """Remember errors, too. Callers repeat them, and the search for an unknown zone blocks the event loop."""
    try:
        return parse_plan(schedule, timezone=timezone, max_delay=max_delay, at_most_once=at_most_once)
    except ConfigError as error:
        return str(error)
