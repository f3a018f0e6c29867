"""The SDK logs through the application's handlers, and a blocked handler does not stop renewals."""

import asyncio
import contextvars
import logging
import re
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.base.background import log_queue, log_relay
from leaderlease.client import sdk
from leaderlease.wire import session as wire
from support.durations import LONG_LEASE, SHORT_LEASE
from support.fakenode import FakeQuorum
from support.pipes import Pipe
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until_async

REQUEST = contextvars.ContextVar("request", default="")
PROGRAMS = {
    "asyncio": """
async def main():
    async with leaderlease.connect(sys.argv[1]) as client, client.lead("shop/a", "me", duration="5s"):
        await asyncio.sleep(600)
asyncio.run(main())
""",
    "blocking": """
with leaderlease.blocking.connect(sys.argv[1]) as client, client.lead("shop/a", "me", duration="5s"):
    input()
""",
}
FORKS = """
import logging, os, sys, threading, leaderlease.client.sdk
parent = os.getpid()
class Handler(logging.Handler):
    def emit(self, record):
        threading.Event().wait() if os.getpid() == parent else print(record.getMessage(), flush=True)
logger = logging.getLogger("leaderlease.lease")
logger.addHandler(Handler())
logger.warning("parent"), logger.warning("parent")
if os.fork() == 0:
    logger.warning("child")
    sys.exit()
os.wait()
os._exit(0)
"""


class Stuck(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.go = threading.Event()
        self.seen: list[tuple[str, str, str]] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.go.wait(PATIENCE_S)
        self.seen.append((record.getMessage(), record.funcName, REQUEST.get()))

    def drain(self) -> list[str]:
        self.go.set()
        assert log_relay._backlog.worker.join(PATIENCE_S)
        return [message for message, _, _ in self.seen]


@pytest.fixture
def stuck() -> Iterator[Stuck]:
    assert log_relay._backlog.worker.join(PATIENCE_S)  # the clients of an earlier test may have left records
    handler = Stuck()
    sdk.logger.parent.addHandler(handler)
    yield handler
    handler.drain()
    sdk.logger.parent.removeHandler(handler)


@pytest.fixture
async def quorum() -> AsyncIterator[FakeQuorum]:
    made = FakeQuorum()
    await made.node()
    yield made
    await made.close()


def _renewals(quorum: FakeQuorum) -> int:
    return sum(isinstance(message, wire.KeepAlive) for _, message in quorum.log)


@pytest.mark.parametrize("kind", first_in_ci(PROGRAMS))
async def test_holder_renews_while_its_log_handler_blocks(
    kind: str, quorum: FakeQuorum, pipe: Pipe, python: Callable[..., Any]
) -> None:
    pipe.fill()
    begin = "import asyncio, logging, sys, leaderlease; logging.basicConfig(level='INFO')"
    python("-c", begin + PROGRAMS[kind], quorum.nodes[0].endpoint, stderr=pipe.inlet)
    await until_async(lambda: quorum.lease("shop/a").holder and _renewals(quorum))
    assert pipe.until("connected to").startswith("INFO:leaderlease.session:")


def test_delayed_log_records_keep_their_order_origin_and_context(stuck: Stuck) -> None:
    def work(request: str) -> None:
        REQUEST.set(request)
        logging.getLogger(f"leaderlease.{request}").warning("of %s", request)

    for request in ("lease", "tls", "session"):
        contextvars.copy_context().run(work, request)
    assert stuck.seen == []
    stuck.drain()
    assert stuck.seen == [(f"of {request}", "work", request) for request in ("lease", "tls", "session")]


def test_fast_handler_receives_record_before_log_call_returns(caplog: pytest.LogCaptureFixture) -> None:
    sdk.logger.warning("%s", "plain")
    sdk.logger.warning("%s", "bob\nFORGED 100%")
    assert [record.getMessage() for record in caplog.records] == ["plain", "bob\\nFORGED 100%"]
    assert caplog.records[0].args == ("plain",)


def test_records_beyond_backlog_limit_are_dropped_and_counted(stuck: Stuck) -> None:
    for number in range(log_queue.LINES_MAX + 7):
        sdk.logger.warning("%d", number)
    assert stuck.drain() == [*map(str, range(log_queue.LINES_MAX)), log_queue.NOTICE % 7]


@pytest.mark.slow
def test_forked_child_does_not_emit_records_queued_by_parent(python: Callable[..., Any]) -> None:
    assert python("-c", FORKS).communicate(timeout=PATIENCE_S)[0] == "child\n"


def test_every_client_logger_uses_the_background_thread() -> None:
    package = Path(leaderlease.__file__).parent
    files = [*package.glob("client/*.py"), *package.glob("net/*.py")]
    names = {name.strip('"') for path in files for name in re.findall(r"getLogger\((.*?)\)", path.read_text())}
    assert {name for name in names if logging.getLogger(name).filters} == names != set()


@pytest.mark.parametrize("callback", first_in_ci(["on_lost", "on_new_leader"]))
async def test_blocking_client_keeps_renewing_while_a_callback_hangs(callback: str, quorum: FakeQuorum) -> None:
    entered, go = threading.Event(), threading.Event()

    def block(*_: object) -> None:
        entered.set()
        go.wait(2 * PATIENCE_S)

    def provoke(client: blocking.Client) -> None:
        if callback == "on_lost":
            client.let_expire(client.acquire("shop/b", "me", duration=LONG_LEASE, on_lost=block))
        else:
            blocking.elect(
                client, "shop/b", "me", on_started=lambda _: go.wait(), on_new_leader=block, duration=LONG_LEASE
            )

    def hold() -> None:
        with blocking.connect(quorum.nodes[0].endpoint) as client, client.lead("shop/a", "me", duration=SHORT_LEASE):
            provoke(client)
            go.wait()

    holding = asyncio.create_task(asyncio.to_thread(hold))
    try:
        await until_async(entered.is_set)
        before = _renewals(quorum)
        await until_async(lambda: _renewals(quorum) > before)
    finally:
        go.set()
        await holding
