"""Which functions may share the name of a job."""

from functools import partial, wraps

import pytest

from leaderlease import ConfigError
from leaderlease.client.jobs import names
from support.refusals import raises

NAME = "shop/jobs/report"


@pytest.fixture(autouse=True)
def no_names(monkeypatch):
    monkeypatch.setattr(names, "_definitions", {})


def defined(text="def job(): pass", *, module="jobs", file="jobs.py"):
    scope = {"__name__": module}
    exec(compile(text, file, "exec"), scope)
    return scope["job"]


def wrapped(function):
    return wraps(function)(lambda: function())


@pytest.mark.parametrize(
    "again",
    [
        pytest.param(defined("\n\ndef job(): return 1"), id="reloaded"),
        pytest.param(defined(module="__main__"), id="as a script"),
        pytest.param(defined(file="<cell 2>"), id="in another cell"),
        pytest.param(partial(defined()), id="partial"),
        pytest.param(wrapped(defined()), id="wrapped"),
    ],
)
def test_same_function_may_take_its_name_again(again):
    names.claim(NAME, defined())
    names.claim(NAME, again)
    assert list(names._definitions) == [NAME]


@pytest.mark.parametrize(
    ("first", "second", "title"),
    [
        (defined(), defined("def other(): pass\njob = other"), "jobs.other"),
        (defined(), defined(module="mails", file="mails.py"), "mails.job"),
        (defined("job = lambda: 1"), defined("\njob = lambda: 2"), "in line 2"),
        (partial(defined()), partial(print), "print"),
    ],
)
def test_another_function_is_refused(first, second, title):
    names.claim(NAME, first)
    with raises(ConfigError, NAME, title):
        names.claim(NAME, second)


def test_names_are_remembered_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(names, "NAMES_MAX", 1)
    names.claim(NAME, defined())
    names.claim("shop/jobs/other", print)
    assert list(names._definitions) == [NAME]
    with raises(ConfigError, NAME):
        names.claim(NAME, print)


def test_one_def_that_is_loaded_twice_does_the_same_work():
    reloaded = defined("\n\ndef job(): return 1")
    reloaded.__globals__["__spec__"] = object()
    for again in (reloaded, defined(), defined(module="__main__"), defined("\ndef job(): pass", file="<cell 2>")):
        assert names.Origin(wrapped(again)).is_same(names.Origin(defined()))


FACTORY = "def new(tenant):\n def job(): tenant\n return job\njob = new({})"
PAIR = "jobs = []\n{}\njob = jobs"


@pytest.mark.parametrize(
    "pair",
    [
        pytest.param(defined(PAIR.format("for _ in 'ab':\n def job(): pass\n jobs += [job]")), id="loop"),
        pytest.param(defined(PAIR.format("def job(): pass\njobs += [job]\n" * 2)), id="two with one title"),
        pytest.param([defined(FACTORY.format(tenant)) for tenant in (1, 2)], id="factory of a reloaded module"),
        pytest.param([wrapped(one) for one in [defined()] * 2], id="two wrappers"),
        pytest.param([defined(), defined("def other(): pass\njob = other")], id="another title"),
        pytest.param([[].clear, [].clear], id="methods of equal objects"),
    ],
)
def test_other_copies_of_a_function_may_do_other_work(pair):
    first, second = map(names.Origin, pair)
    assert first.is_same(first)
    assert not first.is_same(second)
