"""The time that ``check`` has allowed (``client/core/allowance.py``), as a table."""

import math
from typing import NamedTuple

import pytest

from leaderlease.client.core.allowance import Allowance, Decision

RELEASE, WAIT, EXPIRE = Decision.RELEASE, Decision.WAIT, Decision.EXPIRE


class Cause(NamedTuple):
    name: str
    limit_s: float


ERROR, CANCELLATION = Cause("error", math.inf), Cause("cancellation", math.inf)
EXIT, NO_WAIT = Cause("exit", 8), Cause("no wait", 0)
ENDED = "the application says that its work has ended"
TIMEOUT = Cause("timeout", math.inf)


class InBlock(NamedTuple):
    """A check by the task of the block itself."""

    until_ms: float


# The events in their order, where a number allows work until that time. Then the time of the decision, and the
# decisions for a lease and for a permanent lock.
TABLE = {
    "nothing": ([], 0, RELEASE, RELEASE),
    "normal end": ([5_000], 0, RELEASE, RELEASE),
    "error without a check": ([ERROR], 0, RELEASE, RELEASE),
    "error": ([5_000, ERROR], 0, WAIT, WAIT),
    "error just before the end": ([5_000, ERROR], 4_999.9, WAIT, WAIT),
    "error at the end": ([5_000, ERROR], 5_000, RELEASE, RELEASE),
    "error after the end": ([5_000, ERROR], 6_000, RELEASE, RELEASE),
    "error with an hour left": ([3_600_000, ERROR], 0, WAIT, WAIT),
    "check after the error": ([ERROR, 5_000], 0, WAIT, WAIT),
    "shorter check after a longer one": ([5_000, 1_000, ERROR], 2_000, WAIT, WAIT),
    "longer check after a shorter one": ([1_000, 5_000, ERROR], 2_000, WAIT, WAIT),
    "exit without a check": ([EXIT], 0, RELEASE, RELEASE),
    "exit at its limit": ([9_000, EXIT], 1_000, WAIT, WAIT),
    "exit beyond its limit": ([9_000, EXIT], 999, EXPIRE, WAIT),
    "exit after an error": ([9_000, ERROR, EXIT], 0, EXPIRE, WAIT),
    "error after an exit": ([9_000, EXIT, ERROR], 0, EXPIRE, WAIT),
    "nobody can wait": ([1, NO_WAIT], 0, EXPIRE, WAIT),
    "nobody need wait": ([1, NO_WAIT], 1, RELEASE, RELEASE),
    "work has ended before an exit": ([9_000, ENDED, EXIT], 0, RELEASE, RELEASE),
    "work has ended after an error": ([9_000, ERROR, ENDED], 0, RELEASE, RELEASE),
    "check after the work has ended": ([9_000, ENDED, 1_000, ERROR], 0, WAIT, WAIT),
    "caught timeout": ([InBlock(5_000), TIMEOUT], 4_999, WAIT, WAIT),
    "caught timeout after the end": ([InBlock(5_000), TIMEOUT], 5_000, RELEASE, RELEASE),
    "caught timeout without a check": ([TIMEOUT], 0, RELEASE, RELEASE),
    "check of the block after a timeout": ([TIMEOUT, InBlock(5_000)], 0, RELEASE, RELEASE),
    "check of a thread after a timeout": ([TIMEOUT, 5_000], 0, WAIT, WAIT),
    "later check within the time of a timeout": ([InBlock(5_000), TIMEOUT, InBlock(6_000)], 4_000, WAIT, WAIT),
    "later check after the time of a timeout": ([InBlock(5_000), TIMEOUT, InBlock(9_000)], 5_000, RELEASE, RELEASE),
    "work has ended after a timeout": ([InBlock(5_000), TIMEOUT, ENDED, InBlock(1_000)], 0, RELEASE, RELEASE),
    "exit after a timeout": ([InBlock(9_000), TIMEOUT, EXIT], 0, EXPIRE, WAIT),
}


def after(events) -> Allowance:
    allowance = Allowance()
    for event in events:
        if event is TIMEOUT:
            allowance.note_cancellation(event)
        elif isinstance(event, InBlock):
            assert allowance.allow(event.until_ms, is_block=True)
        elif isinstance(event, Cause):
            allowance.interrupt(event)
        elif event is ENDED:
            allowance.work_has_ended()
        else:
            assert allowance.allow(event)
    return allowance


@pytest.mark.parametrize(("events", "now_ms", "of_lease", "of_lock"), TABLE.values(), ids=TABLE)
def test_h23_decision_follows_from_the_allowed_time_and_the_interruption(events, now_ms, of_lease, of_lock):
    assert after(events).decide(now_ms, is_permanent=False) is of_lease
    assert after(events).decide(now_ms, is_permanent=True) is of_lock


@pytest.mark.parametrize("events", [[], [5_000, ERROR], [9_000, EXIT]])
def test_h23_no_work_is_allowed_after_a_decision(events):
    allowance = after(events)
    allowance.decide(0, is_permanent=False)
    assert not allowance.allow(1_000)


def test_first_of_two_causes_with_the_same_limit_stays():
    assert after([CANCELLATION, ERROR]).interruption is CANCELLATION


def test_many_checks_leave_one_record():
    allowance = after(range(1_001))
    assert len(allowance._work.times_ms) == 1
    assert [allowance.left_s(now_ms) for now_ms in (0, 750, 2_000)] == [1, 0.25, 0]
