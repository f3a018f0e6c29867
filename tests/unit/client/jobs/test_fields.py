"""The fields in the name of a job, and what a process remembers of their arguments."""

from enum import Enum, IntEnum
from types import SimpleNamespace
from uuid import UUID

import pytest

from leaderlease import ConfigError, JobFailed
from leaderlease.base.parsing.names import stored_name
from leaderlease.client.jobs import call_history
from leaderlease.client.jobs.fields import Template
from support.refusals import raises

ID = UUID(int=7)
Color = Enum("Color", {"RED": "red"}, type=str)
Size = IntEnum("Size", {"SMALL": 1})
Plain = Enum("Plain", {"ONE": "one"})


def job(tenant=None, other=None, *more, ctx=None, **options): ...


def fill(key, *args, **kwargs):
    template = Template(f"shop/jobs/{key}")
    return template.fill(template.signature_of(job), args, kwargs)


@pytest.mark.parametrize(
    ("key", "value", "filled"),
    [
        ("sync-{tenant}", "a", "sync-a"),
        ("sync-{tenant}", -7, "sync--7"),
        ("{tenant}", ID, str(ID)),
        ("{tenant}", Color.RED, "red"),
        ("{tenant}", Size.SMALL, "1"),
        ("{tenant.value}", Plain.ONE, "one"),
        ("{tenant.ids[1]}", SimpleNamespace(ids=[3, 4]), "4"),
        ("{tenant}", "../a b/{other}", "../a b/{other}"),
        ("{{tenant}}", "a", "{tenant}"),
    ],
)
def test_field_is_filled_with_the_plain_text_of_its_value(key, value, filled):
    assert fill(key, value).name == stored_name(f"shop/jobs/{filled}")


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("shop/{tenant}", "only in its key"),
        ("{tenant}/jobs/a", "only in its key"),
        ("shop/jobs/{tenant", "{{"),
        ("shop/jobs/tenant}", "{{"),
        ("shop/jobs/{literal}", "{{"),
        ('shop/jobs/{"a": 1}', "{{"),
        ("shop/jobs/{tenant:>4}", "format"),
        ("shop/jobs/{tenant!r}", "conversion"),
        ("shop/jobs/{}", "such as {tenant}"),
        ("shop/jobs/{0}", "such as {tenant}"),
        ("shop/jobs/{tenant.}", "such as {tenant}"),
        ("shop/jobs/{tenant}{other}", "between its fields"),
        ("shop/jobs/{tenants.id}", "parameter tenants"),
        ("Shop/jobs/{tenant}", "lower-case"),
        (None, "lease name"),
    ],
)
def test_bad_name_is_refused_at_the_decoration(name, words):
    with raises(ConfigError, words):
        Template(name).signature_of(job)


@pytest.mark.parametrize(
    ("value", "words"),
    [
        *[(value, type(value).__name__) for value in (True, None, 1.0, b"a", Plain.ONE)],
        pytest.param(object(), "object", id="object"),
        ("", "empty"),
        *[(value, "512 bytes") for value in ("a\n", "a ", "\ud800", "a" * 512)],
        pytest.param(10**5_000, "512 bytes", id="huge"),
    ],
    ids=ascii,
)
def test_bad_value_is_refused_with_its_field(value, words):
    with raises(ConfigError, "{tenant}", words):
        fill("sync-{tenant}", value)


def test_field_that_the_argument_lacks_is_refused():
    with raises(ConfigError, "{tenant.id}", "no value"):
        fill("{tenant.id}", "a")


def test_fingerprint_has_only_plain_values_however_they_are_passed():
    same = [fill("a", "x"), fill("a", tenant="x"), fill("a", "x", object(), ctx="1", flag=True, at=1.5)]
    assert len({one.fingerprint for one in same}) == 1
    different = [fill("a", value) for value in (-1, -2, "-1", ID, str(ID), None)]
    different += [fill("a", None, -1), fill("a", None, None, -1), fill("a", day=-1)]
    assert len({one.fingerprint for one in different}) == len(different)
    assert fill("{tenant[0]}", "ann").fingerprint != fill("{tenant[0]}", "al").fingerprint


def test_other_arguments_are_those_that_were_passed_and_can_be_fields():
    assert fill("{tenant[id]}-{options[a]}", {"id": 1}, print, 3, ctx={}, a=1, b=2).others == ("more[0]", "options[b]")


@pytest.mark.parametrize("function", [lambda: None, dict])
def test_job_without_fields_takes_any_arguments(function):
    template = Template("shop/jobs/a")
    assert template.fill(template.signature_of(function), (1,), {}).others == ("args[0]",)


@pytest.mark.parametrize(
    ("values", "is_ambiguous"), [(("a-b", "c"), True), (("a", "b-c"), True), (("a", "b"), False), ((ID, "a-b"), False)]
)
def test_name_is_ambiguous_if_other_values_would_give_it(values, is_ambiguous):
    assert fill("{tenant}-{other}", *values).is_ambiguous is is_ambiguous


@pytest.fixture
def call(monkeypatch):
    monkeypatch.setattr(call_history, "_jobs", {})

    def begin(tenant, *, name="shop/jobs/a", quorum="", period_s=0):
        return call_history.CallMemory(Template(name), fill("a", tenant), name=name, quorum=quorum, period_s=period_s)

    return begin


def test_calls_are_compared_with_the_one_that_has_run(call):
    first, second = call("a"), call("b")
    second.note_start()
    call("b").refuse_dropped_work()
    with pytest.raises(ConfigError):
        first.refuse_dropped_work()


def test_only_a_call_that_begins_after_the_exception_is_a_retry(call):
    running, waiting = call("a"), call("a")
    running.note_exception()
    for other in (waiting, call("a", period_s=1), call("a", quorum="next"), call("a", name="shop/jobs/b")):
        other.refuse_retry()
    with pytest.raises(JobFailed):
        call("a").refuse_retry()


def test_oldest_jobs_and_periods_are_forgotten(call, monkeypatch):
    monkeypatch.setattr(call_history, "JOBS_MAX", 2)
    for number in range(9):
        call("a", name=f"shop/jobs/{number // 3}", period_s=number)
    assert [list(periods) for periods in call_history._jobs.values()] == [[4, 5], [7, 8]]
