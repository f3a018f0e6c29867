"""Tests the application's health checks and the verdict that follows from them."""

import asyncio
import errno
import os
import socket
import sys

import pytest

from leaderlease.sidecar.config import GateConfig, parse_gate
from leaderlease.sidecar.health import Gate, check
from support import messages as said
from support.refusals import names


def _verdicts(config: GateConfig, results: str) -> str:
    gate = Gate(config)
    letters = {None: "?", True: "h", False: "u"}
    found = ""
    for result in results:
        gate.note("" if result == "+" else "it failed")
        found += letters[gate.is_healthy]
    return found


@pytest.mark.parametrize(
    ("failures", "successes", "results", "verdicts"),
    [
        (3, 1, "+--+---+", "hhhhhhuh"),
        (1, 2, "+-+++-", "?uuhhu"),
        (2, 2, "--++--", "?uuhhu"),
        (2, 1, "-+-+-+", "?hhhhh"),
        (3, 3, "++-+++", "?????h"),
    ],
)
def test_verdict_needs_results_in_a_row(failures: int, successes: int, results: str, verdicts: str) -> None:
    """Only so many failures, or successes, in a row change what is thought of the application."""
    config = GateConfig("tcp", "h", 1, failures=failures, successes=successes)
    assert _verdicts(config, results) == verdicts


def test_without_a_check_the_application_is_healthy() -> None:
    """Nothing to check, nothing to wait for."""
    assert Gate(None).is_healthy is True


def test_budget_counts_every_period_and_timeout() -> None:
    """What the documentation states as the time until a failing application stops leading is computed in one place."""
    assert parse_gate("tcp://h:1", period_s=1.0, timeout_s=0.5, failures=3).budget_s == 4.5


async def _answering(answer: bytes) -> asyncio.Server:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(answer)
        writer.close()

    return await asyncio.start_server(serve, "127.0.0.1", 0)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\n", ""),
        (b"HTTP/1.0 204 No Content\r\n\r\n", ""),
        (b"HTTP/1.1 302 Found\r\n\r\n", ""),
        (b"HTTP/1.1 404 Not Found\r\n\r\n", "status 404"),
        (b"HTTP/1.1 503 No\r\n\r\n", "status 503"),
        (b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", ""),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 No\r\n\r\n", "status 503"),
        (b"HTTP/1.1 100 Continue\r\n\r\n", said.NO_HTTP),
        (b"HTTP/1.1 101 Switching Protocols\r\n\r\n", "status 101"),
        (b"", said.NO_HTTP),
        (b"SSH-2.0-x\r\n", said.NO_HTTP),
        (b"HTTP/1.1 2xx\r\n", said.NO_HTTP),
    ],
)
async def test_http_check_reads_the_status(answer: bytes, reason: str) -> None:
    """2xx and 3xx pass; everything else fails, and says why."""
    async with await _answering(answer) as server:
        port = server.sockets[0].getsockname()[1]
        assert await check(parse_gate(f"http://127.0.0.1:{port}/healthz", timeout_s=10)) == reason


async def test_checks_end_in_time_and_say_why() -> None:
    """A check that hangs, is refused, or cannot be run is a failure with a reason."""
    python = sys.executable
    names(await check(parse_gate(f'exec:{python} -c "import time; time.sleep(60)"', timeout_s=0.2)), "0.2 s")
    names(await check(parse_gate(f'exec:{python} -c "raise SystemExit(3)"', timeout_s=30)), "3")
    assert await check(parse_gate(f'exec:{python} -c ""', timeout_s=30)) == ""
    names(await check(parse_gate("exec:/nonexistent", timeout_s=30)), os.strerror(errno.ENOENT))
    with socket.create_server(("127.0.0.1", 0)) as server:
        at = f"127.0.0.1:{server.getsockname()[1]}"
        assert await check(parse_gate(f"tcp://{at}", timeout_s=10)) == ""
        names(await check(parse_gate(f"http://{at}/", timeout_s=0.2)), "0.2 s")
    assert await check(parse_gate(f"tcp://{at}", timeout_s=10)) != ""


@pytest.mark.parametrize("command", ["PGPASSWORD=hunter2 pg_isready", "'curl -u me:hunter2 localhost'"])
async def test_check_that_cannot_start_shows_no_secret_of_its_command(command: str) -> None:
    """The reason is logged, and served to everybody who can reach the pod."""
    reason = await check(parse_gate(f"exec:{command}", timeout_s=30))
    names(reason, os.strerror(errno.ENOENT))
    assert "hunter2" not in reason
