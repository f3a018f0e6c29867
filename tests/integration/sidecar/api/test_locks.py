"""Locks by key through real sidecars and nodes. Each answer is also compared with the OpenAPI document."""

import fcntl
import json
import re
import signal
import socket
import zlib
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import quote

import pytest

from integration.docs.test_openapi import check, responses
from leaderlease import blocking
from leaderlease.base.http.server import CONNECTIONS_MAX, REQUEST_TIMEOUT_S
from leaderlease.base.open_files import raise_limit
from leaderlease.conventions.sidecar import VARIABLE_POD_LABEL
from leaderlease.sidecar.api.locks import LOCKS_MAX, REQUESTS_MAX, WAITING_MAX
from support.durations import LONG_LEASE
from support.keys import BAD_KEYS, TEXT_KEYS, refusal_of
from support.messages import ITSELF
from support.processes import Quorum
from support.program import free_ports
from support.refusals import refused
from support.sidecars import Reply, Sidecar, Sidecars, ask
from support.waiting import PATIENCE_S, until

LOCKS = "/v1/locks"
REFRESH = "/v1/locks/{id}/refresh"
RELEASE = "/v1/locks/{id}/release"


def post(port: int, path: str, lock_id: str = "", *, body: str | bytes = "", **headers: str) -> Reply:
    """Send a request as ``curl -d`` does."""
    reply = ask(
        port, "POST", path.format(id=lock_id), body, Content_Type="application/x-www-form-urlencoded", **headers
    )
    check(reply, responses(path)[str(reply.status)])
    return reply


def lock(sidecar: Sidecar, name: str, **more: object) -> Reply:
    return post(sidecar.port, LOCKS, body=json.dumps({"name": name, **more}))


def verify(sidecar: Sidecar, name: str, term: int, safe: str = "") -> Reply:
    reply = sidecar.ask("GET", f"/v1/leases/{quote(name, safe, errors='surrogateescape')}/verify?term={term}")
    check(reply, responses("/v1/leases/{name}/verify")[str(reply.status)])
    return reply


def begin_waiting(sidecar: Sidecar, name: str) -> HTTPConnection:
    connection = HTTPConnection("127.0.0.1", sidecar.port, timeout=PATIENCE_S)
    connection.request("POST", LOCKS, json.dumps({"name": name, "wait": "60s"}))
    return connection


def metric(sidecar: Sidecar, name: str, label: str = "") -> int:
    page = sidecar.ask("GET", "/metrics").body.decode()
    return sum(map(int, re.findall(rf"^leaderlease_{name}{{.*{label}.*}} (\d+)$", page, re.MULTILINE)))


def until_waiting(sidecar: Sidecar, count: int) -> None:
    until(f"{count} requests wait", lambda: metric(sidecar, "locks_waiting") == count, timeout_s=PATIENCE_S / 2)


def terminate(sidecar: Sidecar) -> None:
    sidecar.signal(signal.SIGTERM)
    until("the shutdown begins", lambda: "shutting down" in sidecar.output)


def is_held(nodes: Quorum, name: str) -> bool:
    with blocking.connect(nodes.endpoints) as client:
        info = client.get(f"test/{name}")
    return info is not None and info.holder is not None


def declare(nodes: Quorum, name: str) -> None:
    with blocking.connect(nodes.endpoints) as client:
        client.declare(f"test/{name}", duration=LONG_LEASE, keys=True)


@pytest.fixture
def jobs(nodes: Quorum, request: pytest.FixtureRequest) -> str:
    """The short name of a set of locks that only this test uses."""
    name = f"jobs-{zlib.crc32(request.node.nodeid.encode())}"
    declare(nodes, name)
    return name


def start(sidecars: Sidecars, name: str, *options: str, identity: str = "pod") -> Sidecar:
    """Start a sidecar with the name in both ``--lease`` and ``--locks``, as injection does."""
    return sidecars.start(identity, name, "--locks", name, *options)


def test_lock_passes_to_the_caller_that_still_waits(sidecars: Sidecars, jobs: str) -> None:
    one = start(sidecars, jobs, "--log-level", "debug", identity="one")
    two = start(sidecars, jobs, identity="two")
    name = f"{jobs}/Report:42"
    first = lock(one, name, wait="30s").json
    assert lock(one, f"test/{name}").json["holder"] == "one"
    assert lock(two, name, wait=0.1).json["holder"] == "one"
    assert [ITSELF in lock(sidecar, name, wait=0.1).json["error"] for sidecar in (one, two)] == [True, False]
    assert post(one.port, REFRESH, first["id"]).status == 200
    assert post(two.port, RELEASE, first["id"]).status == 410
    for path in (REFRESH, "/v1/locks/{id}", "/v1/leases", "/metrics"):
        assert first["id"] not in one.ask("GET", path.format(id=first["id"])).body.decode()

    with closing(begin_waiting(two, name)):
        until_waiting(two, 1)
    until_waiting(two, 0)
    with closing(begin_waiting(two, name)) as patient:
        until_waiting(two, 1)
        assert post(one.port, RELEASE, first["id"]).status == 200
        second = json.load(patient.getresponse())
        assert second["term"] > first["term"]
        assert patient.sock is not None, "the connection is kept alive"
        patient.request("POST", REFRESH.format(id=second["id"]))
        assert json.load(patient.getresponse())["remaining_ms"] > 0

    assert post(one.port, REFRESH, first["id"]).status == 410
    assert metric(two, "locks_held") == metric(two, "lock_requests_total", "granted") == 1
    assert metric(one, "locks_ended_total", "released") == 1
    assert one.stop() == 0
    assert first["id"] not in one.output
    assert "Report:42" not in two.output + two.ask("GET", "/metrics").body.decode()


def test_any_text_is_the_same_lock_over_http_and_in_the_sdk(nodes: Quorum, sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs)
    with blocking.connect(nodes.endpoints) as client:
        for key in ("plain", "verify", *TEXT_KEYS):
            name = f"test/{jobs}/{key}"
            term = lock(sidecar, f"{jobs}/{key}", wait="30s").json["term"]
            stored = client.try_acquire(name, "other").name
            assert client.verify(name, term)
            assert lock(sidecar, name).status == lock(sidecar, stored).status == 423
            for reply in (verify(sidecar, f"{jobs}/{key}", term), verify(sidecar, name, term, safe="/+@")):
                assert (reply.status, reply.json["lease"]) == (200, stored)
            assert verify(sidecar, name, term + 1).status == 409
            assert ask(nodes.nodes[0].http_port, "GET", f"/v1/leases/{quote(name)}").json["name"] == stored
    refused(verify(sidecar, jobs, 1), 404, f"{jobs}/KEY/verify")
    refused(verify(sidecar, "unknown/a", 1), 404)


def test_set_with_the_name_of_its_namespace_takes_only_full_names(nodes: Quorum, sidecars: Sidecars, jobs: str) -> None:
    declare(nodes, "test")
    sidecar = start(sidecars, jobs, "--locks", "test")
    for name in ("test/report-42", "test/a/b", f"test/{jobs}"):
        refused(lock(sidecar, name), 400, (repr(name), "test/test/KEY"))
    refused(verify(sidecar, "test/report-42", 1), 400, "test/test/KEY")
    refused(verify(sidecar, "test", 1), 404, "test/test/KEY/verify")
    for name in ("test/test/2027.csv", "test/test/test/2027.csv", f"test/{jobs}/a"):
        term = lock(sidecar, name, wait="30s").json["term"]
        assert is_held(nodes, name.removeprefix("test/"))
        assert verify(sidecar, name, term).status == 200
    assert lock(sidecar, f"{jobs}/b", wait="30s").status == 200


def test_set_of_keys_with_the_name_of_another_namespace_of_the_sidecar_takes_only_full_names(
    sidecars: Sidecars,
) -> None:
    sidecar = sidecars.start(
        "pod", "single", "--locks", "shop", "--lease", "shop/web", "--shards", "test", "--app-port=none"
    )
    refused(lock(sidecar, "shop/a"), 400, "test/shop/KEY")
    assert verify(sidecar, "shop/web", 99).json["lease"] == "shop/web"
    assert verify(sidecar, "test/0", 99).json["lease"] == "test/test/0"


def test_bad_requests_for_locks_are_refused(sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs, "--locks", "undeclared", "--listen-pod", f"127.0.0.1:{free_ports(1)[0]}")
    for key in (*BAD_KEYS, "a\n", "a "):
        refused(lock(sidecar, f"{jobs}/{key}"), 400, refusal_of(f"test/{jobs}/{key}"))
        refused(verify(sidecar, f"{jobs}/{key}", 1), 400, refusal_of(f"test/{jobs}/{key}"))
    refused(post(sidecar.port, LOCKS, body=b'{"name": "%s/\xff"}' % jobs.encode()), 400, "512 bytes")
    for name in ("", "/", jobs, f"test/{jobs}"):
        refused(lock(sidecar, name), 400, ("name", repr(name)))
    for wait in ("61s", -1, "soon", "never", "nan", "", True, [], 1e308, 10**400):
        refused(lock(sidecar, f"{jobs}/a", wait=wait), 400, "wait")
    for body in (b"", b"{}", b"name=a", b'{"name": 1}', b'{"\xff": 1}', b'{"name": "a", "ttl": 1}', b"[" * 4000):
        refused(post(sidecar.port, LOCKS, body=body), 400, "body")
    for name in ("unknown", f"other/{jobs}"):
        refused(lock(sidecar, f"{name}/a"), 404, (repr(name), "--locks", f"test/{jobs}"))
    refused(lock(sidecar, "undeclared/a", wait="30s"), 403, "test/undeclared")

    held = lock(sidecar, f"{jobs}/{'a' * 128}", wait="30s").json["id"]
    for path in (LOCKS, REFRESH, RELEASE):
        refused(post(sidecar.pod_port, path, held), 403, "--listen")
        refused(post(sidecar.port, path, held, Origin="https://example.com"), 403)
        refused(post(sidecar.port, path, held, Origin="http://example.com", Host="example.com"), 403)
    assert post(sidecar.port, REFRESH, held).status == 200

    refused(sidecar.ask("GET", "/"), 404, "--locks")
    assert sidecar.ask("GET", "/v1/leases").json["leases"] == []
    assert sidecar.ask("GET", "/readyz").status == 200
    with closing(HTTPConnection("127.0.0.1", sidecar.port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/v1/events")
        assert connection.getresponse().status == 200


def test_p9_terminating_sidecar_serves_an_application_that_finishes_its_requests(
    nodes: Quorum, sidecars: Sidecars, jobs: str
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as application:
        sidecar = start(sidecars, jobs, "--drain", f"tcp://127.0.0.1:{application.getsockname()[1]}")
        terminate(sidecar)
        first = lock(sidecar, f"{jobs}/a", wait="30s").json["id"]
    assert lock(sidecar, f"{jobs}/a", wait="500ms").status == 423
    second = lock(sidecar, f"{jobs}/b", wait="30s").json["id"]
    for held in (first, second):
        assert post(sidecar.port, REFRESH, held).status == post(sidecar.port, RELEASE, held).status == 200
    assert sidecar.exit_code() == 0
    until("the key is free", lambda: not is_held(nodes, f"{jobs}/b"), timeout_s=PATIENCE_S / 2)


def test_p7_lock_outlives_its_sidecar_and_is_unknown_to_the_next(sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs, "--drain-timeout", "0")
    held = lock(sidecar, f"{jobs}/a").json["id"]
    assert sidecar.stop() == 0
    sidecar.start()
    assert post(sidecar.port, REFRESH, held).status == 410
    assert lock(sidecar, f"{jobs}/a").status == 423


@pytest.mark.slow
def test_lease_can_be_released_while_locks_delay_the_exit(sidecars: Sidecars, jobs: str) -> None:
    sidecar = sidecars.start("pod", "beside-locks", "--locks", jobs, "--step-down-grace", "0")
    sidecar.until_leader()
    held = lock(sidecar, f"{jobs}/a").json["id"]
    terminate(sidecar)
    assert lock(sidecar, f"{jobs}/a", wait="500ms").status == 423
    assert sidecar.release("beside-locks").status == 200
    assert post(sidecar.port, RELEASE, held).status == 200
    assert sidecar.exit_code() == 0


@pytest.mark.slow
def test_lock_of_a_crashed_application_is_released(sidecars: Sidecars, jobs: str, tmp_path: Path) -> None:
    sidecar = start(sidecars, jobs, "--lock-file", str(tmp_path / "alive"))
    with (tmp_path / "alive").open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        until("the sidecar sees the application", lambda: "holds the lock file" in sidecar.output)
        assert lock(sidecar, f"{jobs}/a").status == 200
    assert lock(sidecar, f"{jobs}/a", wait="30s").status == 200


@pytest.mark.slow
def test_wait_may_exceed_the_time_limit_of_a_request(sidecars: Sidecars, jobs: str) -> None:
    promise_s = REQUEST_TIMEOUT_S + 2
    sidecar = start(sidecars, jobs, "--max-remaining", f"{promise_s}s")
    assert lock(sidecar, f"{jobs}/a").json["remaining_ms"] == promise_s * 1000
    assert lock(sidecar, f"{jobs}/a", wait="30s").status == 200
    assert metric(sidecar, "locks_ended_total", "abandoned") == 1


@pytest.mark.slow
def test_refresh_fails_after_a_step_down_a_loss_or_a_failed_check(nodes: Quorum, sidecars: Sidecars, jobs: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as application, blocking.connect(nodes.endpoints) as client:
        sidecar = start(sidecars, jobs, "--health", f"tcp://127.0.0.1:{application.getsockname()[1]}")
        asked, lost, sick = (lock(sidecar, f"{jobs}/{key}").json for key in "abc")

        def until_ending(held: str) -> None:
            until("the refresh fails", lambda: post(sidecar.port, REFRESH, held).status == 410)

        client.step_down(f"test/{jobs}/a")
        until_ending(asked["id"])
        client.release(f"test/{jobs}/b", nonce=client.get(f"test/{jobs}/b").holder.nonce)
        until_ending(lost["id"])
        assert post(sidecar.port, REFRESH, sick["id"]).status == 200
    until_ending(sick["id"])
    refused(lock(sidecar, f"{jobs}/d"), 503, "health")
    assert is_held(nodes, f"{jobs}/a")
    assert is_held(nodes, f"{jobs}/c")
    assert [post(sidecar.port, RELEASE, one["id"]).status for one in (asked, lost, sick)] == [200, 410, 200]


@pytest.mark.slow
def test_p10_waiting_callers_leave_connections_for_refresh(sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs)
    name = f"{jobs}/a"
    held = lock(sidecar, name).json["id"]
    with ExitStack() as pool:
        for _ in range(WAITING_MAX):
            pool.enter_context(closing(begin_waiting(sidecar, name)))
        until_waiting(sidecar, WAITING_MAX)
        for _ in range(CONNECTIONS_MAX):
            assert json.load(pool.enter_context(closing(begin_waiting(sidecar, name))).getresponse())["status"] == 429
        refused(lock(sidecar, name, wait=30), 429, str(WAITING_MAX))
        assert post(sidecar.port, REFRESH, held).status == 200
    until_waiting(sidecar, 0)


@pytest.mark.parametrize("count", [200, pytest.param(LOCKS_MAX, marks=pytest.mark.slow)])
def test_p10_all_holders_lock_refresh_and_release_at_once_over_kept_connections(
    sidecars: Sidecars, jobs: str, count: int
) -> None:
    raise_limit(2 * LOCKS_MAX)
    sidecar = start(sidecars, jobs)

    def at_once(connections: list[HTTPConnection], requests: list[tuple[str, str]]) -> list[dict[str, object]]:
        for connection, (path, body) in zip(connections, requests, strict=True):
            connection.request("POST", path, body)
        return [json.load(connection.getresponse()) for connection in connections]

    with ExitStack() as stack:
        pool = [HTTPConnection("127.0.0.1", sidecar.port, timeout=PATIENCE_S) for _ in range(count)]
        for connection in pool:
            stack.enter_context(closing(connection))
        wanted = [(LOCKS, json.dumps({"name": f"{jobs}/{key}", "wait": "30s"})) for key in range(count)]
        ids = []
        for first in range(0, count, REQUESTS_MAX):
            part = slice(first, first + REQUESTS_MAX)
            ids += [answer["id"] for answer in at_once(pool[part], wanted[part])]
        for path, key in ((REFRESH, "remaining_ms"), (RELEASE, "released")):
            answers = at_once(pool, [(path.format(id=one), "") for one in ids])
            assert [answer for answer in answers if key not in answer] == []
    assert "refusing" not in sidecar.output


def test_p10_caller_that_has_only_finished_sending_gets_its_lock(sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs)
    held = lock(sidecar, f"{jobs}/a", wait="30s").json["id"]
    with closing(begin_waiting(sidecar, f"{jobs}/a")) as caller:
        caller.sock.shutdown(socket.SHUT_WR)
        until_waiting(sidecar, 1)
        post(sidecar.port, RELEASE, held)
        assert post(sidecar.port, REFRESH, json.load(caller.getresponse())["id"]).status == 200


def test_p10_caller_that_closes_in_two_steps_is_withdrawn(sidecars: Sidecars, jobs: str) -> None:
    """Java does so if another thread reads the socket. That thread takes the bytes that would have caused a reset."""
    sidecar = start(sidecars, jobs)
    lock(sidecar, f"{jobs}/a", wait="30s")
    with closing(begin_waiting(sidecar, f"{jobs}/a")) as caller:
        until_waiting(sidecar, 1)
        caller.sock.shutdown(socket.SHUT_WR)
        assert caller.sock.recv(100)
    until_waiting(sidecar, 0)


@pytest.mark.slow
def test_p10_caller_that_left_before_its_request_was_read_gets_no_lock(sidecars: Sidecars, jobs: str) -> None:
    sidecar = start(sidecars, jobs)
    sidecar.signal(signal.SIGSTOP)
    for key in range(10):
        begin_waiting(sidecar, f"{jobs}/{key}").close()
    sidecar.signal(signal.SIGCONT)
    assert {lock(sidecar, f"{jobs}/{key}", wait="30s").status for key in range(10)} == {200}
    assert "never awaited" not in sidecar.output


@pytest.mark.slow
def test_locks_are_unavailable_without_a_majority(tmp_path: Path) -> None:
    with Quorum(tmp_path / "quorum", 3) as nodes, closing(Sidecars(tmp_path, nodes.endpoints)) as sidecars:
        declare(nodes, "jobs")
        sidecar = start(sidecars, "jobs")
        held = lock(sidecar, "jobs/held").json["id"]
        for node in nodes.nodes[1:]:
            node.kill()
        for name, wait in (("jobs/held", 0), ("jobs/held", 1), ("jobs/free", 0), ("jobs/free", 4)):
            refused(lock(sidecar, name, wait=wait), 503)
        assert post(sidecar.port, REFRESH, held).status == 200
        assert post(sidecar.port, RELEASE, held).status == 202


@pytest.mark.slow
def test_sidecar_that_is_idle_or_has_no_locks_says_so(sidecars: Sidecars, jobs: str) -> None:
    idle = sidecars.make("idle", jobs, "--locks", jobs)
    idle.variables[VARIABLE_POD_LABEL] = ""
    refused(lock(idle.start(), f"{jobs}/a"), 403, "leaderlease.dev/inject")
    assert idle.stop() == 0

    plain = sidecars.make("plain", "no-locks")
    plain.variables["PYTHONPROFILEIMPORTTIME"] = "1"
    plain.start()
    for path in (LOCKS, REFRESH, RELEASE):
        refused(post(plain.port, path, "0"), 404, "--locks")
    assert "leaderlease.sidecar.agent" in plain.output
    assert "leaderlease.sidecar.locks" not in plain.output


def test_shards_and_seats_are_not_handed_out_as_locks(nodes: Quorum, sidecars: Sidecars) -> None:
    sidecar = start(sidecars, "mistaken")
    assert lock(sidecar, "mistaken/1").status == 403
    with blocking.connect(nodes.endpoints) as client:
        client.declare("test/mistaken", shards=4)
    for key in ("1", "seat-0", "report"):
        reply = lock(sidecar, f"mistaken/{key}", wait="5s")
        assert (reply.status, "--shards" in reply.json.get("error", "")) == (403, True)
