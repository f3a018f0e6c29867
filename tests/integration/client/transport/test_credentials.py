"""Tokens and certificate files that hang, fail or change (``client/transport/credentials.py``)."""

import asyncio
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trustme

import leaderlease
from leaderlease.base.background import blocking_call
from leaderlease.base.net import tls
from leaderlease.cli.options import token_of
from leaderlease.client.transport import credentials
from leaderlease.client.transport.credentials import Credentials
from leaderlease.client.transport.standing import ask_standing
from leaderlease.errors import CauseCode
from leaderlease.wire import session as wire
from leaderlease.wire.session.handshake import UNAUTHENTICATED
from support import messages as said
from support.fakenode import FakeQuorum
from support.waiting import until_async

PATIENT_S = 100.0
Trusted = tuple[None, None, Path]


@pytest.fixture
def trusted(quorum: FakeQuorum, tmp_path: Path) -> Trusted:
    """The argument ``tls`` for the nodes, which get a token only over TLS."""
    return quorum.use_tls(tmp_path)


@pytest.fixture
def mounted() -> Iterator[threading.Event]:
    """A simulated mount. Reads hang while this event is clear."""
    event = threading.Event()
    event.set()
    yield event
    event.set()


@pytest.mark.parametrize("token", ["secret", lambda: "secret"], ids=["text", "function"])
async def test_client_without_tls_connects_and_omits_its_token(
    quorum: FakeQuorum, token: str | Callable[[], str]
) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint, token=token) as client:
        await client.status_all()
    await ask_standing(node.endpoint, timeout_s=PATIENT_S, token=token)
    assert [message.token for _, message in quorum.log if isinstance(message, wire.Hello)] == [""] * 3


@pytest.mark.parametrize("token", ["secret", ""])
async def test_refused_client_says_whether_it_has_omitted_a_token(quorum: FakeQuorum, token: str) -> None:
    """A node asks a client without TLS for a token if a proxy between them adds the TLS."""
    node = await quorum.node()
    node.hello = wire.Refused(UNAUTHENTICATED, "this quorum requires a token", cause=CauseCode.TOKEN_REFUSED)
    for connecting in (
        leaderlease.connect(node.endpoint, token=token).__aenter__,
        lambda: ask_standing(node.endpoint, timeout_s=PATIENT_S, token=token),
    ):
        with pytest.raises(leaderlease.ConnectionFailed) as caught:
            await connecting()
        assert (said.TOKEN_OMITTED in str(caught.value)) == bool(token)


async def test_client_with_a_token_is_told_that_the_node_may_require_tls(quorum: FakeQuorum, tmp_path: Path) -> None:
    quorum.use_tls(tmp_path)
    with pytest.raises(leaderlease.ConnectionFailed, match=said.MAY_WANT_TLS):
        await leaderlease.connect((await quorum.node()).endpoint, token="secret").__aenter__()


async def test_holder_fails_over_using_its_cached_token_if_the_token_function_hangs(
    quorum: FakeQuorum, trusted: Trusted, mounted: threading.Event
) -> None:
    first, second = await quorum.node(), await quorum.node()

    def token() -> str:
        return "good" if mounted.wait(60) else "late"

    async with leaderlease.connect([first.endpoint, second.endpoint], tls=trusted, token=token) as client:
        lease = await client.acquire("shop/billing", "alice")
        old, new = (first, second) if client.endpoint == first.endpoint else (second, first)
        mounted.clear()
        old.push(wire.GoAway("this node is shutting down"))
        await quorum.received(wire.KeepAlive, node=new)
        assert lease.remaining() > 0
    assert {message.token for _, message in quorum.log if isinstance(message, wire.Hello)} == {"good"}


async def test_first_connection_waits_for_slow_token_function(quorum: FakeQuorum, trusted: Trusted) -> None:
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint, tls=trusted, token=lambda: threading.Event().wait(0.3) or "slow"):
        assert (await quorum.received(wire.Hello)).token == "slow"


async def test_token_function_can_use_the_event_loop(quorum: FakeQuorum, trusted: Trusted) -> None:
    node = await quorum.node()
    async with leaderlease.connect(
        node.endpoint, tls=trusted, token=lambda: asyncio.get_running_loop() and "on the loop"
    ):
        assert (await quorum.received(wire.Hello)).token == "on the loop"


def _fifo(path: Path) -> None:
    path.unlink()
    os.mkfifo(path)


@pytest.mark.parametrize("spoil", [_fifo, lambda path: path.write_text(""), Path.unlink], ids=["FIFO", "empty", "gone"])
async def test_cached_token_is_used_until_broken_token_file_is_rewritten(
    tmp_path: Path, spoil: Callable[[Path], object]
) -> None:
    path = tmp_path / "token"
    path.write_text("first")
    given = Credentials(None, token_of(path))
    path.write_text("second")
    await given.refresh(PATIENT_S)
    spoil(path)
    for _ in range(2):
        await given.refresh(PATIENT_S)
    assert given.token() == "second"
    path.unlink(missing_ok=True)
    path.write_text("third")
    await given.refresh(PATIENT_S)
    assert given.token() == "third"


async def test_token_is_refreshed_without_reconnecting(quorum: FakeQuorum, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(credentials, "REFRESH_S", 0.01)
    node, tokens = await quorum.node(), ["first"]
    async with leaderlease.connect(node.endpoint, token=lambda: tokens[-1]) as client:
        tokens.append("second")
        await until_async(lambda: client._token() == "second", 5)
    assert client._credentials._timer.cancelled()


async def test_certificate_reload_does_not_block_on_a_hung_filesystem(
    tmp_path: Path, mounted: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    ca, stamp = tmp_path / "ca.crt", tls.stamp
    trustme.CA().cert_pem.write_to_path(ca)
    given = Credentials((None, None, ca))
    monkeypatch.setattr(tls, "stamp", lambda files: mounted.wait(60) and stamp(files))
    trustme.CA().cert_pem.write_to_path(ca, append=True)
    mounted.clear()
    await asyncio.wait_for(given.refresh(0.1), blocking_call.STUCK_S - 1)
    assert given.tls.renewed is None
    mounted.set()
    await given.refresh(PATIENT_S)
    assert len(given.tls.renewed.get_ca_certs()) == 2


async def test_hung_token_function_uses_a_bounded_number_of_threads(
    mounted: threading.Event, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = iter([lambda: mounted.wait(60) and "old", lambda: "new", *[lambda: mounted.wait(60) and ""] * 99])
    token = credentials.TokenFunction(lambda: next(answers)())
    mounted.clear()
    hung = token.reader.start()
    assert token.reader.start() is hung
    monkeypatch.setattr(blocking_call, "STUCK_S", 0)
    await token.reader.result(20)
    calls = {hung, *(token.reader.start() for _ in range(20))}
    assert len(calls) == blocking_call.THREADS_MAX
    mounted.set()
    await asyncio.wait(calls)
    assert token() == "new"


async def test_token_is_read_for_each_connection(quorum: FakeQuorum, trusted: Trusted, tmp_path: Path) -> None:
    """A rotated token is used on the next connection. If the file is temporarily missing, the client retries."""
    node = await quorum.node()
    path = tmp_path / "token"
    path.write_text("first")
    failed = asyncio.Event()

    def read() -> str:
        try:
            return path.read_text()
        except OSError:
            failed.set()
            raise

    async with asyncio.timeout(10), leaderlease.connect(node.endpoint, tls=trusted, token=read):
        assert (await quorum.received(wire.Hello)).token == "first"
        path.unlink()
        node.cut()
        await failed.wait()
        path.write_text("second")
        assert (await quorum.received(wire.Hello, 2)).token == "second"
