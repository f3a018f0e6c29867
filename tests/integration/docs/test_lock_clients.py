"""The examples of a lock by key in Go, Java and JavaScript follow the rules of docs/locks.md."""

import json
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from integration.docs.test_clients import Start, build, sidecars, start, terms
from leaderlease import blocking
from support.durations import LONG_LEASE, SHORT_LEASE
from support.manual import ROOT
from support.sidecars import Sidecar, Sidecars
from support.tables import first_in_ci
from support.waiting import until

__all__ = ["sidecars", "start"]
SOURCES = {"node": "javascript/lock.mjs", "go": "go/lock/lock.go", "java": "java/Lock.java"}
NAME = 'jobs/ann+"a\\b" c@example.org/1'
ENDLESS = "1000000"


@pytest.fixture(scope="module", params=first_in_ci(SOURCES))
def command(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    return build(request.param, ROOT / "examples" / SOURCES[request.param], tmp_path_factory.mktemp("lock"))


def start_sidecar(sidecars: Sidecars, identity: str, duration: str, *options: str) -> Sidecar:
    """Declare the set with a duration for the next grants, and start a sidecar for it."""
    with blocking.connect(sidecars.endpoints) as client:
        client.declare("test/jobs", keys=True, duration=duration)
    return sidecars.start(identity, "jobs", "--locks", "jobs", *options)


def is_held(sidecars: Sidecars) -> bool:
    with blocking.connect(sidecars.endpoints) as client:
        return client.get(f"test/{NAME}").holder is not None


def test_work_does_not_overlap_beside_a_frozen_sidecar_and_ends_with_a_release(
    sidecars: Sidecars, start: Start
) -> None:
    frozen = start_sidecar(sidecars, "first", SHORT_LEASE)
    first = start(frozen.port, NAME, ENDLESS)
    until("the first client works", lambda: terms(first))
    frozen.signal(signal.SIGSTOP)

    second = start(start_sidecar(sidecars, "second", LONG_LEASE).port, NAME, "3")
    assert second.exit_code() == 0
    assert not is_held(sidecars)

    frozen.signal(signal.SIGCONT)
    assert first.exit_code() != 0
    assert terms(first)[-4:] == [1, 2, 2, 2]


@contextmanager
def relay(sidecar: Sidecar, *, remaining_ms: int, delay_s: float) -> Iterator[int]:
    """Yield a port that passes on a real sidecar's answers, but shortens and delays those to a refresh."""

    class Relay(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            reply = sidecar.ask("POST", self.path, self.rfile.read(int(self.headers.get("Content-Length", 0))))
            body = reply.body
            if self.path.endswith("/refresh"):
                body = json.dumps({"remaining_ms": remaining_ms}).encode()
                time.sleep(delay_s)
            self.send_response(reply.status)
            self.send_header("Connection", "close")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with HTTPServer(("127.0.0.1", 0), Relay) as server:
        Thread(target=server.serve_forever).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@pytest.mark.slow
def test_step_is_cancelled_at_the_deadline_and_the_lock_is_released(sidecars: Sidecars, start: Start) -> None:
    """The margin leaves 90 ms for a step of 100 ms."""
    with relay(start_sidecar(sidecars, "pod", LONG_LEASE), remaining_ms=190, delay_s=0) as port:
        assert start(port, NAME, ENDLESS).exit_code() != 0
    assert not is_held(sidecars)


@pytest.mark.slow
def test_client_does_not_work_on_an_answer_that_is_late(sidecars: Sidecars, start: Start) -> None:
    with relay(start_sidecar(sidecars, "pod", LONG_LEASE), remaining_ms=500, delay_s=0.5) as port:
        client = start(port, NAME, "1")
        assert client.exit_code() != 0
    assert (terms(client), is_held(sidecars)) == ([], False)


@pytest.mark.slow
def test_refusal_is_shown_and_nothing_is_done(sidecars: Sidecars, start: Start) -> None:
    client = start(start_sidecar(sidecars, "pod", LONG_LEASE).port, "other/a", "1")
    assert client.exit_code() != 0
    assert (terms(client), "--locks" in client.output) == ([], True)
