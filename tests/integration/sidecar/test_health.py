"""Tests of application health checks and the resulting health status."""

import asyncio
import errno
import os
import socket
import sys

import pytest

from leaderlease.sidecar.config import HealthCheck, parse_health_check
from leaderlease.sidecar.health import HealthMonitor
from support import messages as said
from support.health import check
from support.refusals import names


def _verdicts(config: HealthCheck, results: str) -> str:
    monitor = HealthMonitor(config)
    letters = {None: "?", True: "h", False: "u"}
    found = ""
    for result in results:
        monitor.note("" if result == "+" else "it failed")
        found += letters[monitor.is_healthy]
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
def test_health_changes_only_after_enough_consecutive_results(
    failures: int, successes: int, results: str, verdicts: str
) -> None:
    config = HealthCheck("tcp", "h", 1, failures=failures, successes=successes)
    assert _verdicts(config, results) == verdicts


def test_application_is_healthy_when_no_check_is_configured() -> None:
    assert HealthMonitor(None).is_healthy is True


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
async def test_http_check_passes_only_on_2xx_or_3xx(answer: bytes, reason: str) -> None:
    async with await _answering(answer) as server:
        port = server.sockets[0].getsockname()[1]
        assert await check(parse_health_check(f"http://127.0.0.1:{port}/healthz", timeout_s=10)) == reason


async def test_failed_or_timed_out_check_returns_reason() -> None:
    python = sys.executable
    names(await check(parse_health_check(f'exec:{python} -c "import time; time.sleep(60)"', timeout_s=0.2)), "0.2 s")
    names(await check(parse_health_check(f'exec:{python} -c "raise SystemExit(3)"', timeout_s=30)), "3")
    assert await check(parse_health_check(f'exec:{python} -c ""', timeout_s=30)) == ""
    names(await check(parse_health_check("exec:/nonexistent", timeout_s=30)), os.strerror(errno.ENOENT))
    with socket.create_server(("127.0.0.1", 0)) as server:
        at = f"127.0.0.1:{server.getsockname()[1]}"
        assert await check(parse_health_check(f"tcp://{at}", timeout_s=10)) == ""
        names(await check(parse_health_check(f"http://{at}/", timeout_s=0.2)), "0.2 s")
    assert await check(parse_health_check(f"tcp://{at}", timeout_s=10)) != ""


@pytest.mark.parametrize("command", ["PGPASSWORD=hunter2 pg_isready", "'curl -u me:hunter2 localhost'"])
async def test_health_check_that_fails_to_start_does_not_leak_secrets_from_its_command(command: str) -> None:
    """The error message is logged and is visible to any client that can reach the pod."""
    reason = await check(parse_health_check(f"exec:{command}", timeout_s=30))
    names(reason, os.strerror(errno.ENOENT))
    assert "hunter2" not in reason
