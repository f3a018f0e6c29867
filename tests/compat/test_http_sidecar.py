"""A sidecar has the routes, events, files and metrics that it had in the latest release."""

import contextlib
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from compat import metrics
from compat.events import Events
from compat.promises import PROMISES
from compat.shell import Shell, boottime_ms, is_listening
from support.processes import Quorum
from support.program import free_ports
from support.sidecars import Sidecar, ask
from support.waiting import until

DURATION_MS = 10_000
ROUTES = [
    ("leader", "GET", "/", 200),
    ("leader", "GET", "/?lease=more", 200),
    ("leader", "GET", "/?lease=http/more", 200),
    ("leader", "GET", "/leader", 200),
    ("leader", "GET", "/v1/leases", 200),
    ("leader", "GET", "/v1/leases/web", 200),
    ("leader", "GET", "/v1/leases/http/web", 200),
    ("leader", "GET", "/v1/leases/nobody", 404),
    ("leader", "GET", "/v1/leases/web/verify?term=1", 200),
    ("leader", "GET", "/v1/leases/web/verify?term=9", 409),
    ("leader", "GET", "/v1/leases/web/verify", 400),
    ("leader", "GET", "/livez", 200),
    ("leader", "GET", "/readyz", 200),
    ("leader", "GET", "/nothing", 404),
    ("leader", "POST", "/leader", 405),
    ("leader", "POST", "/v1/leases/web/transfer", 400),
    ("leader", "POST", "/v1/leases/web/release?term=9", 409),
    ("leader", "POST", "/v1/leases/web/step-down?term=9", 409),
    ("leader", "POST", "/v1/leases/web/transfer?term=9&successor=web-1", 409),
    ("pod", "GET", "/leader", 200),
    ("pod", "POST", "/v1/leases/web/release", 403),
    ("standby", "GET", "/", 200),
    ("standby", "GET", "/leader", 503),
    ("standby", "GET", "/readyz", 200),
    ("standby", "POST", "/v1/leases/web/release?term=1", 409),
]
"""Requests that change nothing. "pod" is the leader at its ``--listen-pod`` address."""


class Pair(NamedTuple):
    """Two sidecars. ``web-0`` holds the leases ``web`` and ``more``, and ``web-1`` is a standby for ``web``."""

    leader: Sidecar
    standby_port: int


@contextlib.contextmanager
def started_pair(quorum: Quorum, folder: Path, namespace: str) -> Iterator[Pair]:
    """Start one sidecar configured with flags, and one configured with environment variables as in a pod."""
    with Shell(folder, quorum.endpoints) as shell:
        leader = shell.sidecar(
            "web-0",
            *("--namespace", namespace, "--lease", "web", "--lease", "more", "--pod-uid", "uid-0"),
            *("--duration", f"{DURATION_MS}ms", "--step-down-grace", "0.1", "--listen-pod", "127.0.0.1:0"),
            *("--health", f"tcp://127.0.0.1:{quorum.nodes[0].http_port}"),
        )
        until("web-0 leads both", lambda: all(leader.document(lease)["is_leader"] for lease in ("web", "more")))
        (port,) = free_ports(1)
        shell.start(
            "sidecar",
            POD_NAMESPACE=namespace,
            POD_NAME="web-1",
            POD_UID="uid-1",
            LEADERLEASE_LEASE="web",
            LEADERLEASE_LISTEN=f"127.0.0.1:{port}",
            LEADERLEASE_DURATION=f"{DURATION_MS}ms",
            LEADERLEASE_LOG_LEVEL="warning",
            LEADERLEASE_STEP_DOWN_GRACE="0.1",
        )
        until("web-1 listens", lambda: is_listening(port))
        until("web-1 knows the leader", lambda: ask(port, "GET", "/").json["leader"] == "web-0")
        until("web-1 waits", lambda: shell.json("get", f"{namespace}/web")["candidates"] == ["web-1"])
        yield Pair(leader, port)


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """A separate quorum for this module.

    The recorded URL paths refer to the lease ``http/web``, which the node HTTP tests also use.
    """
    with Quorum(tmp_path_factory.mktemp("quorum")) as started:
        yield started


@pytest.fixture(scope="module")
def pair(quorum: Quorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """A pair of sidecars shared by the read-only tests."""
    with started_pair(quorum, tmp_path_factory.mktemp("pair"), "http") as started:
        yield started


def check_post(sidecar: Sidecar, path: str, status: int, body: str | None = None) -> None:
    PROMISES.check_reply("http.sidecar", path, sidecar.ask("POST", path, body), status)


@pytest.mark.parametrize(("who", "method", "path", "status"), ROUTES)
def test_status_code_and_json_keys_of_each_route_are_backward_compatible(
    pair: Pair, who: str, method: str, path: str, status: int
) -> None:
    port = {"leader": pair.leader.port, "pod": pair.leader.pod_port, "standby": pair.standby_port}[who]
    PROMISES.check_reply("http.sidecar", path, ask(port, method, path), status)


@pytest.mark.parametrize("method", ["HEAD", "OPTIONS"])
def test_leader_endpoint_returns_200_for_head_and_options(pair: Pair, method: str) -> None:
    reply = pair.leader.ask(method, "/leader")
    assert reply.status == 200
    if reply.body:
        PROMISES.check_reply("http.sidecar", "/leader", reply, 200)


def test_leader_reports_its_own_identity_and_term(pair: Pair) -> None:
    document = pair.leader.document()
    assert document["name"] == document["leader"] == document["identity"] == "web-0"
    assert document["term"] == document["token"] == 1
    assert (document["lease"], document["state"], document["is_leader"]) == ("http/web", "leading", True)
    assert 0 < document["remaining_ms"] < DURATION_MS


def test_standby_reports_the_leader_and_has_no_fencing_token(pair: Pair) -> None:
    document = ask(pair.standby_port, "GET", "/").json
    assert (document["leader"], document["is_leader"], document["token"]) == ("web-0", False, None)
    assert (document["state"], document["remaining_ms"], document["identity"]) == ("waiting", 0, "web-1")


def test_format_of_the_leader_file_is_backward_compatible(pair: Pair) -> None:
    def with_both_leases() -> dict[str, Any] | None:
        content = json.loads(pair.leader.file.read_text())
        return content if all(lease["is_leader"] for lease in content["leases"].values()) else None

    before_ms = boottime_ms()
    content = until("the file says that web-0 leads", with_both_leases)
    leases = content.pop("leases")
    assert set(leases) == {"web", "more"}
    for document in (content, *leases.values()):
        PROMISES.check_shape("files.leader.json", document)
    # This checks the clock and the unit: a leader's file is valid now, for one duration at most.
    assert before_ms < content["valid_until_boottime_ms"] < boottime_ms() + DURATION_MS


@pytest.mark.parametrize("name", ["http_web.nonce", "http_more.nonce"])
def test_state_directory_has_a_nonce_file_for_each_lease(pair: Pair, name: str) -> None:
    PROMISES.check_shape("files.nonce", json.loads((pair.leader.state / name).read_text()))


def test_metric_names_types_and_labels_are_backward_compatible(pair: Pair) -> None:
    scrape = pair.leader.ask("GET", "/metrics").body.decode()
    PROMISES.check("metrics", "sidecar", metrics.describe(scrape), metrics.lost)


def test_event_id_lists_every_lease_when_the_stream_is_not_filtered(pair: Pair) -> None:
    with Events(pair.leader.port, "/v1/events") as events:
        assert set(re.split("[=,]", events.next_of("state")["id"])) >= {"web", "more"}


def test_transfer_events_are_streamed_and_replayed_after_reconnect(quorum: Quorum, tmp_path: Path) -> None:
    with started_pair(quorum, tmp_path, "transfer") as (leader, standby_port):
        with Events(leader.port, "/v1/events?lease=web") as events:
            assert events.response.status == 200
            assert events.response.getheader("content-type", "").partition(";")[0] == "text/event-stream"
            state = events.next_of("state")
            assert state["id"] == "1"
            check_post(leader, "/v1/leases/web/transfer", 202, json.dumps({"successor": "web-1"}))
            for event in (state, events.next_of("stopping"), events.next_of("released")):
                PROMISES.check_shape("http.sidecar event", json.loads(event["data"]))
            assert events.next_of("transferred")["id"] == "2"
        until("web-1 leads", lambda: ask(standby_port, "GET", "/leader").status == 200)
        with Events(leader.port, "/v1/events?lease=web", {"Last-Event-ID": "1"}) as events:
            assert next(iter(events))["event"] != "state"

        check_post(leader, "/v1/leases/web/step-down", 202)
        term = leader.until_leader()["term"]
        check_post(leader, f"/v1/leases/web/release?term={term}", 200)


@pytest.mark.parametrize(("action", "status"), [("release", 200), ("step-down", 202), ("transfer", 202)])
def test_request_with_a_term_in_its_body_ends_only_that_term(shell: Shell, action: str, status: int) -> None:
    flags = ("--namespace", f"term-{action}", "--lease", "web", "--duration", "1h", "--step-down-grace", "0.1")
    first = shell.sidecar("web-0", *flags)
    first.until_leader()
    second = shell.sidecar("web-1", *flags)
    until("web-1 waits", lambda: shell.json("get", f"term-{action}/web")["candidates"] == ["web-1"])
    path = f"/v1/leases/web/{action}"
    check_post(first, path, 409, json.dumps({"successor": "web-1", "term": 2}))
    assert first.document()["is_leader"]
    check_post(first, path, status, json.dumps({"successor": "web-1", "term": 1}))
    if action != "release":
        until("web-0 is told to stop", lambda: not first.document()["is_leader"])
        check_post(first, "/v1/leases/web/release", 200, json.dumps({"term": 1}))
    second.until_leader()


def test_release_that_no_majority_confirms_gets_202_or_504_for_a_permanent_lock(tmp_path: Path) -> None:
    with Quorum(tmp_path, 1) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        shell.json("declare", "alone/lock", "--duration", "never")
        sidecar = shell.sidecar(
            "web-0", "--namespace", "alone", "--lease", "web", "--lease", "lock", "--duration", "1h"
        )
        until("web-0 leads both", lambda: all(sidecar.document(lease)["is_leader"] for lease in ("web", "lock")))
        quorum.nodes[0].kill()
        check_post(sidecar, "/v1/leases/web/release?term=1", 202)
        check_post(sidecar, "/v1/leases/lock/release?term=1", 504)


def test_sidecar_exits_with_0_on_sigterm_and_removes_leader_file(shell: Shell) -> None:
    sidecar = shell.sidecar("web-0", "--namespace", "stop", "--lease", "web", "--step-down-grace", "0.1")
    sidecar.until_leader()
    until("the file exists", sidecar.file.exists)
    assert sidecar.stop() == 0
    assert not sidecar.file.exists()
