"""Tasks with ``Elector.only`` that a real queue delivers to a standby."""

import asyncio
import contextlib

import celery
import dramatiq
import huey
import pytest
import taskiq
from dramatiq.brokers.stub import StubBroker

from leaderlease import ConfigError, Elector
from leaderlease.testing import Quorum
from support.refusals import names, raises

LEASE = "shop/mails"


@pytest.fixture(scope="module")
def standby():
    with Quorum() as quorum, quorum.held_elsewhere(LEASE), contextlib.closing(Elector(LEASE)) as elector:
        elector.start()
        yield elector


@pytest.fixture
def mail(standby):
    @standby.only
    def mail(*args):
        pytest.fail("the task has run")

    return mail


@pytest.fixture
def async_mail(standby):
    @standby.only
    async def mail(*args):
        pytest.fail("the task has run")

    return mail


def celery_task(function, **options):
    return celery.Celery(set_as_current=False).task(function, shared=False, **options)


@pytest.mark.parametrize("options", [{}, {"bind": True}, {"autoretry_for": [OSError]}])
def test_task_of_celery_fails_on_a_standby(mail, options):
    result = celery_task(mail, **options).apply()
    assert (result.state, type(result.result)) == ("FAILURE", ConfigError)
    names(str(result.result), LEASE, "mail", "once_per")


def test_direct_call_returns_none_on_a_standby_even_in_a_task(mail):
    def tick():
        return [mail()]

    assert celery_task(mail)() is None
    assert celery_task(tick).apply().get() == [None]


def errors_of_huey(queue, task):
    errors = []
    queue.signal(huey.signals.SIGNAL_ERROR)(lambda _signal, _task, error: errors.append(type(error)))
    queue.execute(task.s())
    return errors


def test_task_of_huey_fails_on_a_standby(mail):
    queue = huey.MemoryHuey()
    assert errors_of_huey(queue, queue.task()(queue.lock_task("mail")(mail))) == [ConfigError]


class SharedStorage(huey.storage.BaseStorage):
    """Is not known to be local, like Redis. A periodic task that runs at once only asks whether it is revoked."""

    def peek_data(self, key):
        return huey.constants.EmptyData

    pop_data = peek_data


def test_periodic_task_of_huey_fails_on_a_standby_only_if_replicas_share_the_store(mail, tmp_path):
    def errors(queue):
        return errors_of_huey(queue, queue.periodic_task(huey.crontab())(mail))

    assert errors(huey.Huey(storage_class=SharedStorage)) == [ConfigError]
    for own in (huey.MemoryHuey(), huey.SqliteHuey(filename=tmp_path / "db"), huey.FileHuey(path=str(tmp_path / "f"))):
        with contextlib.closing(own.storage):
            assert errors(own) == []


def test_actor_of_dramatiq_fails_on_a_standby(mail):
    broker = StubBroker()
    actor = dramatiq.actor(mail, broker=broker, max_retries=0)
    worker = dramatiq.Worker(broker, worker_timeout=10, worker_threads=1)
    worker.start()
    try:
        actor.send()
        with raises(ConfigError, LEASE):
            broker.join(actor.queue_name, fail_fast=True)
    finally:
        worker.stop()


async def test_async_task_of_taskiq_fails_on_a_standby(async_mail):
    sent = await taskiq.InMemoryBroker(await_inplace=True).task(async_mail).kiq()
    assert type((await sent.get_result()).error) is ConfigError


def test_job_of_arq_fails_on_a_standby(async_mail):
    assert asyncio.run(async_mail({"job_id": "1"})) is None
    with raises(ConfigError, LEASE):
        asyncio.run(async_mail({"job_id": "1", "job_try": 1, "enqueue_time": None, "score": 0}))
