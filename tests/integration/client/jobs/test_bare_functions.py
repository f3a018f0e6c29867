"""The ways in which a scheduler gets a job without its decorator, and similar ways that are correct."""

import asyncio
import functools
import pickle
import subprocess
import sys
import textwrap
import types

import aiocron
import celery
import dramatiq
import huey
import pytest
import schedule
import taskiq
from apscheduler.jobstores.memory import MemoryJobStore
from apscheduler.schedulers.base import BaseScheduler
from dramatiq.brokers.stub import StubBroker

from leaderlease import ConfigError, Elector, once_per
from leaderlease.client.jobs import bare_functions
from support.refusals import raises

JOB = "def mail(): ...\n"
SCHEDULE = schedule.Scheduler()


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


@pytest.fixture
def load(monkeypatch):
    """Return a function that runs a text as the module ``shop_jobs``, and then starts its scheduler."""

    def load(text, store=MemoryJobStore):
        module = types.ModuleType("shop_jobs")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        scheduler = Scheduler(jobstores={"default": store()}, timezone="UTC")
        vars(module).update(leader=Elector("shop/mails"), scheduler=scheduler, traced=traced)
        vars(module)["add"] = functools.partial(scheduler.add_job, trigger="cron", hour=4)
        exec(textwrap.dedent(text), vars(module))
        scheduler.start(paused=True)
        return module

    return load


def warnings(caplog):
    return [one.getMessage() for one in caplog.records if one.name.startswith("leaderlease")]


@pytest.mark.parametrize("between", ["", "@traced\n"])
def test_only_above_the_decorator_of_the_scheduler_is_refused(load, between):
    with raises(ConfigError, "shop/mails", "mail", "`only`"):
        load(f"@leader.only\n{between}@scheduler.scheduled_job('cron', hour=4)\n{JOB}")


def with_schedule(job):
    return schedule.repeat(SCHEDULE.every().minute)(job)


def with_huey(job):
    return huey.MemoryHuey().periodic_task(huey.crontab())(job)


def with_celery(job):
    return celery.Celery(set_as_current=False).task(job)


def with_dramatiq(job):
    return dramatiq.actor(job, broker=StubBroker())


def with_taskiq(job):
    return taskiq.InMemoryBroker().task(job)


def with_aiocron(job):
    return aiocron.crontab("* * * * *", start=False, loop=asyncio.get_running_loop())(job)


REGISTERS = [with_schedule, with_huey, with_celery, with_dramatiq, with_taskiq, with_aiocron]


@pytest.mark.parametrize("register", REGISTERS)
async def test_once_per_is_refused_above_other_schedulers_and_allowed_below_them(register):
    def mail(): ...

    def report(): ...

    register(once_per("1h", "shop/jobs/below-a-scheduler")(report))
    with raises(ConfigError, "shop/jobs/above-a-scheduler", "below the scheduler's decorator"):
        once_per("1h", "shop/jobs/above-a-scheduler")(register(mail))


@pytest.mark.parametrize("register", REGISTERS)
async def test_only_is_refused_above_other_schedulers_each_time_and_allowed_below_them(register):
    def mail(): ...

    def report(): ...

    leader = Elector("shop/mails")
    register(leader.only(report))
    registered = register(mail)
    for _ in range(2):
        with raises(ConfigError, "shop/mails", "mail", "`only`"):
            leader.only(registered)


@pytest.mark.parametrize("is_scheduled", [True, False])
def test_job_of_schedule_is_found_behind_its_partial(is_scheduled):
    def mail(): ...

    job, call = schedule.Job(1), functools.partial(mail)
    job.job_func = call if is_scheduled else None
    assert bare_functions.is_scheduled(mail) is is_scheduled


class Around:
    """An object around a function, as the decorators of queues return."""

    def __init__(self, function):
        self.function = function

    def __call__(self): ...


@pytest.mark.parametrize(
    ("members", "is_task"),
    [
        ({"__module__": "dramatiq.actor"}, True),
        ({"defer": lambda self: None}, True),
        ({"delay": 5, "send": lambda self: None}, False),
    ],
)
def test_task_object_is_known_by_its_package_or_by_a_method_that_sends_it(members, is_task):
    task = type("Own", (type("Task", (Around,), members),), {})(lambda: None)
    assert bare_functions.is_queued_task(task) is bare_functions.is_queued_task(traced(task)) is is_task


LATE_IMPORT = """
import sys, leaderlease
def mail(): ...
guarded = leaderlease.once_per("1h", "shop/jobs/mail")(mail)
print("apscheduler" in sys.modules)
from apscheduler.schedulers.background import BackgroundScheduler
BackgroundScheduler(timezone="UTC").add_job(guarded, "interval", hours=1).__getstate__()
"""


def test_apscheduler_is_not_imported_but_a_later_import_gets_the_check():
    ended = subprocess.run([sys.executable, "-c", LATE_IMPORT], capture_output=True, text=True)
    assert ended.stdout == "False\n"
    assert "ConfigError: __main__:mail" in ended.stderr


def test_repeated_decoration_reads_the_heap_once(monkeypatch):
    scans = []
    monkeypatch.setattr("leaderlease.client.jobs.elector.is_scheduled", scans.append)
    leader = Elector("shop/mails")
    for _ in range(3):
        leader.only(lambda: None)
    assert len(scans) == 1


LOST_BY_NAME = [
    JOB + "add(leader.only(mail))",
    JOB + "add(leader.only(mail), name='Mails')",
    JOB + "guarded = leader.only(mail); add(guarded); add(guarded)",
    JOB + "add(traced(leader.only(mail)))",
    JOB + "add(leader.only(traced(mail)))",
    "async def mail(): ...\nadd(leader.only(mail))",
    "class Jobs:\n @classmethod\n def mail(cls): ...\nadd(leader.only(Jobs.mail))",
    "def daily(job):\n add(leader.only(job))\n return job\n@daily\n" + JOB,
]


@pytest.mark.parametrize("text", LOST_BY_NAME)
def test_store_refuses_a_job_that_would_lose_its_decorator(load, text):
    with pytest.raises(ConfigError, match=r"shop_jobs:.*mail.*`only`"):
        load(text, StoreByName)


@pytest.mark.parametrize(
    "text",
    [
        "@scheduler.scheduled_job('cron', hour=4)\n@leader.only\n" + JOB,
        JOB + "mail = leader.only(mail); add(mail)",
        JOB + "mail = traced(leader.only(mail)); add(mail)",
        JOB + "guarded = leader.only(mail); add(guarded); mail = guarded",
    ],
)
def test_name_that_leads_to_the_decorator_is_stored_and_pickled_in_silence(load, caplog, text):
    module = load(text, StoreByName)
    [job] = module.scheduler.get_jobs()
    assert (job.func, job.func_ref) == (module.mail, "shop_jobs:mail")
    assert pickle.loads(pickle.dumps(module.mail)) is module.mail
    assert not warnings(caplog)


def test_store_in_memory_keeps_the_decorator_and_the_name_in_silence(load, caplog):
    module = load(f"{JOB}guarded = leader.only(mail); add(guarded)")
    [job] = module.scheduler.get_jobs()
    assert (job.func, job.name) == (module.guarded, "mail")
    assert not warnings(caplog)


def test_bare_function_is_stored_in_silence_beside_its_decorated_form(load, caplog):
    load(JOB + "guarded = leader.only(mail); add(mail)", StoreByName)
    assert not warnings(caplog)
