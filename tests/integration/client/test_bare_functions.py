"""The ways in which a scheduler gets a job without its decorator, and similar ways that are correct."""

import functools
import pickle
import sys
import textwrap
import types

import pytest
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.base import BaseScheduler

from leaderlease import ConfigError, Elector
from leaderlease.client.blocking import bare_functions

JOB = "def mail(): ...\n"


class StoreByName(MemoryJobStore):
    """Serializes each job, as all persistent stores do."""

    def add_job(self, job):
        job.__setstate__(pickle.loads(pickle.dumps(job.__getstate__())))
        super().add_job(job)


class Scheduler(BaseScheduler):
    """Has no thread, and runs nothing."""

    def shutdown(self, wait=True): ...

    def wakeup(self): ...


def traced(function):
    return functools.wraps(function)(lambda: function())


def strict(function):
    wrapper = traced(function)
    bare_functions.hide_from_job_stores(wrapper, function, decorator="strict")
    return wrapper


@pytest.fixture
def load(monkeypatch):
    """Return a function that runs a text as the module ``shop_jobs``, and then starts its scheduler."""

    def load(text, store=MemoryJobStore):
        module = types.ModuleType("shop_jobs")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        scheduler = Scheduler(jobstores={"default": store()}, timezone="UTC")
        vars(module).update(leader=Elector("shop/mails"), scheduler=scheduler, traced=traced, strict=strict)
        vars(module)["add"] = functools.partial(scheduler.add_job, trigger="cron", hour=4)
        exec(textwrap.dedent(text), vars(module))
        scheduler.start(paused=True)
        return module

    return load


def warnings(caplog):
    return [one.getMessage() for one in caplog.records if one.name.startswith("leaderlease")]


@pytest.mark.parametrize("between", ["", "@traced\n"])
def test_only_above_the_decorator_of_the_scheduler_warns_once(load, caplog, between):
    module = load(f"@leader.only\n{between}@scheduler.scheduled_job('cron', hour=4)\n{JOB}")
    module.leader.only(module.mail)
    [warning] = warnings(caplog)
    assert all(word in warning for word in ("shop/mails", "mail ", "`only`"))


@pytest.mark.parametrize("is_scheduled", [True, False])
def test_job_of_schedule_is_found_behind_its_partial(monkeypatch, is_scheduled):
    def mail(): ...

    schedule = types.SimpleNamespace(Job=type("Job", (), {}))
    monkeypatch.setitem(sys.modules, "schedule", schedule)
    job, call = schedule.Job(), functools.partial(mail)
    job.job_func = call if is_scheduled else None
    assert bare_functions.is_scheduled(mail) is is_scheduled


def test_repeated_decoration_reads_the_heap_once(monkeypatch):
    scans = []
    monkeypatch.setattr(bare_functions, "is_scheduled", scans.append)
    leader = Elector("shop/mails")
    for _ in range(3):
        leader.only(lambda: None)
    assert len(scans) == 1


LOST_BY_NAME = [
    JOB + "add(DECORATOR(mail))",
    JOB + "add(DECORATOR(mail), name='Mails')",
    JOB + "guarded = DECORATOR(mail); add(guarded); add(guarded)",
    JOB + "add(traced(DECORATOR(mail)))",
    JOB + "add(DECORATOR(traced(mail)))",
    "async def mail(): ...\nadd(DECORATOR(mail))",
    "class Jobs:\n @classmethod\n def mail(cls): ...\nadd(DECORATOR(Jobs.mail))",
    "def daily(job):\n add(DECORATOR(job))\n return job\n@daily\n" + JOB,
]


@pytest.mark.parametrize("text", LOST_BY_NAME)
def test_store_that_loses_only_takes_the_job_and_warns_once(load, caplog, text):
    module = load(text.replace("DECORATOR", "leader.only"), StoreByName)
    [warning] = warnings(caplog)
    assert all(word in warning for word in (module.scheduler.get_jobs()[0].func_ref, "`only`"))


@pytest.mark.parametrize("text", LOST_BY_NAME)
def test_store_refuses_a_job_that_would_lose_a_strict_decorator(load, text):
    with pytest.raises(ConfigError, match=r"shop_jobs:.*mail.*`strict`"):
        load(text.replace("DECORATOR", "strict"), StoreByName)


@pytest.mark.parametrize("decorator", ["leader.only", "strict"])
@pytest.mark.parametrize(
    "text",
    [
        "@scheduler.scheduled_job('cron', hour=4)\n@DECORATOR\n" + JOB,
        JOB + "mail = DECORATOR(mail); add(mail)",
        JOB + "mail = traced(DECORATOR(mail)); add(mail)",
        JOB + "guarded = DECORATOR(mail); add(guarded); mail = guarded",
    ],
)
def test_name_that_leads_to_the_decorator_is_stored_and_pickled_in_silence(load, caplog, text, decorator):
    module = load(text.replace("DECORATOR", decorator), StoreByName)
    [job] = module.scheduler.get_jobs()
    assert (job.func, job.func_ref) == (module.mail, "shop_jobs:mail")
    assert pickle.loads(pickle.dumps(module.mail)) is module.mail
    assert not warnings(caplog)


@pytest.mark.parametrize("decorator", ["leader.only", "strict"])
def test_store_in_memory_keeps_the_decorator_and_the_name_in_silence(load, caplog, decorator):
    module = load(f"{JOB}guarded = {decorator}(mail); add(guarded)")
    [job] = module.scheduler.get_jobs()
    assert (job.func, job.name) == (module.guarded, "mail")
    assert not warnings(caplog)


def test_bare_function_is_stored_in_silence_beside_its_decorated_form(load, caplog):
    load(JOB + "guarded = leader.only(mail); add(mail)", StoreByName)
    assert not warnings(caplog)
