"""What a process remembers of its calls of a job."""

import pytest

from leaderlease import ConfigError, JobFailed
from leaderlease.client.jobs import call_history
from leaderlease.client.jobs.names import Origin
from support.refusals import raises

NAME = "shop/jobs/a"
ELSEWHERE = ({"period_s": 1}, {"quorum": "next"}, {"name": "shop/jobs/b"})


@pytest.fixture(autouse=True)
def no_calls(monkeypatch):
    monkeypatch.setattr(call_history, "_jobs", {})


def call(function=print, texts=(), *, name=NAME, quorum="", period_s=0):
    return call_history.CallMemory(Origin(function), texts, name=name, quorum=quorum, period_s=period_s)


@pytest.mark.parametrize(("other", "word"), [({"function": repr}, "repr"), ({"texts": ("a", "b-c")}, "b-c")])
def test_other_work_is_refused_only_under_the_same_name_in_the_same_period_and_quorum(other, word):
    call()
    with raises(ConfigError, NAME, word):
        call(**other)
    call()
    for place in ELSEWHERE:
        call(**other, **place)


def test_loop_in_a_reloaded_module_is_refused():
    def load():
        scope = {"__name__": "jobs", "jobs": []}
        exec("for tenant in 'ab':\n def sync(tenant=tenant): pass\n jobs.append(sync)", scope)
        return scope["jobs"]

    call(load()[0])
    first, second = load()
    call(first)
    with raises(ConfigError, NAME, "jobs.sync"):
        call(second)


def test_only_a_call_that_begins_after_the_exception_is_a_retry():
    running, waiting = call(), call()
    running.note_exception()
    for other in (waiting, *(call(**place) for place in ELSEWHERE)):
        other.refuse_retry()
    with pytest.raises(JobFailed):
        call().refuse_retry()


def test_oldest_jobs_and_periods_are_forgotten(monkeypatch):
    monkeypatch.setattr(call_history, "JOBS_MAX", 2)
    for number in range(9):
        call(name=f"shop/jobs/{number // 3}", period_s=number)
    assert [list(periods) for periods in call_history._jobs.values()] == [[4, 5], [7, 8]]
