"""The sessions that the operator keeps at each member, with real nodes and TLS."""

import asyncio
import datetime
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trustme

from leaderlease.base.net.tls_reload import ClientTls
from leaderlease.controller.connections import member_sessions
from leaderlease.controller.connections.member_sessions import MemberSessions
from leaderlease.controller.connections.watcher import POLL_TIMEOUT_S, QuorumWatcher
from leaderlease.controller.pki.expiry import Validity, read_validity
from support.certificates import issue_files, write
from support.controller import Listener
from support.processes import Quorum
from support.waiting import until_async

PATIENT_S = 20.0


@asynccontextmanager
async def serving(folder: Path, size: int, **validity: datetime.datetime) -> AsyncIterator[tuple[Quorum, ClientTls]]:
    cert, key, ca = issue_files(trustme.CA(), folder / "tls", **validity)
    with Quorum(folder, size, options=(f"--tls-cert={cert}", f"--tls-key={key}", f"--tls-ca={ca}")) as quorum:
        yield quorum, ClientTls(None, None, write(folder / "trusted.crt", ca.read_bytes()))


async def until_handshake_shows(quorum: Quorum, tls: ClientTls, validity: Validity | None) -> None:
    async with asyncio.timeout(60):
        while await read_validity(quorum.endpoints[0], tls.context) != validity:  # noqa: ASYNC110
            await asyncio.sleep(0.2)


async def test_reloaded_certificates_are_checked_before_a_restart_and_when_the_sessions_are_old(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with serving(tmp_path, 1) as (quorum, tls):
        sessions = MemberSessions({"tls": tls.context}, PATIENT_S)
        watcher = QuorumWatcher("default", quorum.endpoints, {"tls": tls.context}, Listener())
        try:
            assert list(await sessions.statuses(quorum.endpoints)) == quorum.endpoints
            *_, other_ca = issue_files(trustme.CA(), tmp_path / "tls")
            quorum.nodes[0].process.send_signal(signal.SIGHUP)
            await until_handshake_shows(quorum, tls, None)
            assert list(await sessions.statuses(quorum.endpoints)) == quorum.endpoints, "it needs no handshake"
            assert await watcher.statuses() == []

            monkeypatch.setattr(member_sessions, "AGE_MAX_S", 0.0)
            assert await sessions.statuses(quorum.endpoints) == {}
            write(tmp_path / "trusted.crt", other_ca.read_bytes())
            await tls.check()
            assert list(await sessions.statuses(quorum.endpoints)) == quorum.endpoints
        finally:
            await sessions.close()


@pytest.mark.slow
async def test_certificate_that_expires_under_an_open_session_is_noticed(tmp_path: Path) -> None:
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=25)
    async with serving(tmp_path, 1, not_after=end) as (quorum, tls):
        watcher = QuorumWatcher("default", quorum.endpoints, {"tls": tls.context}, Listener())
        watcher.start()
        try:
            await until_async(lambda: watcher.view.is_available)
            assert len(await watcher.statuses()) == 1
            await until_handshake_shows(quorum, tls, Validity())
            assert await watcher.statuses() == []
        finally:
            await watcher.stop()


async def test_view_follows_a_node_that_hangs_and_then_restarts(tmp_path: Path) -> None:
    async with serving(tmp_path, 3) as (quorum, tls):
        watcher = QuorumWatcher("default", quorum.endpoints, {"tls": tls.context}, Listener())
        sessions = MemberSessions({"tls": tls.context}, POLL_TIMEOUT_S)
        node = quorum.nodes[2]

        def members() -> list[tuple[str, int]]:
            return [(one.health, one.incarnation) for one in watcher.view.members]

        watcher.start()
        try:
            await until_async(lambda: members() == [("Healthy", 1)] * 3)
            await sessions.statuses(quorum.endpoints)
            node.process.send_signal(signal.SIGSTOP)
            assert node.endpoint not in await sessions.statuses(quorum.endpoints)
            await until_async(lambda: members()[2] == ("Unreachable", 1))
            node.kill()
            quorum.launch(node)
            await until_async(lambda: members()[2] == ("Healthy", 2))
        finally:
            node.process.send_signal(signal.SIGCONT)
            await asyncio.gather(watcher.stop(), sessions.close())


async def test_node_that_has_restarted_between_two_calls_answers_the_second(tmp_path: Path) -> None:
    async with serving(tmp_path, 1) as (quorum, tls):
        sessions = MemberSessions({"tls": tls.context}, PATIENT_S)
        try:
            before = await sessions.statuses(quorum.endpoints)
            quorum.nodes[0].kill()
            quorum.launch(quorum.nodes[0])
            await asyncio.to_thread(quorum.wait_ready)
            after = await sessions.statuses(quorum.endpoints)
            assert [one.incarnation for one in (*before.values(), *after.values())] == [1, 2]
        finally:
            await sessions.close()
