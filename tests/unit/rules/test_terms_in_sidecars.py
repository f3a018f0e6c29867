"""P16 for a single lease: requests that name a term, at a sidecar's API handlers and whole nodes in virtual time."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from leaderlease.base.http.messages import HttpError, Request
from leaderlease.sidecar import agent
from leaderlease.sidecar.api.leases import Api
from leaderlease.sidecar.config import SidecarConfig
from support.holder_fixtures import virtual_time
from support.refusals import names
from support.served import ServedCluster, endpoint
from support.slow_disk import SlowDisk
from support.virtual_time import VirtualTime, clock

__all__ = ["virtual_time"]

NAME = "shop/billing"
SETTLE_S = 3
"""Enough for the next election, and far less than a published deadline."""


class Pod:
    """A sidecar without sockets and signals, and another client."""

    def __init__(self, other: leaderlease.Client, directory: Path) -> None:
        self.other = other
        self.config = SidecarConfig((NAME,), identity="pod-a", endpoints=endpoint("1"), state_dir=directory)

    async def start(self) -> None:
        self.sidecar = agent.Sidecar(self.config)
        self.api: Any = Api(self.sidecar, is_local=True)
        self.sidecar._compete()
        await asyncio.sleep(SETTLE_S)

    async def kill(self) -> None:
        self.sidecar._tasks.cancel()
        await self.sidecar.client.close()
        self.sidecar._state.close()
        assert self.sidecar._tasks.failure is None

    def document(self) -> Any:
        return json.loads(self.api.handle(Request("GET", "/v1/leases/billing", {}, {}, b"")).body)

    def state(self) -> tuple[str, int]:
        document = self.document()
        return document["state"], document["term"]

    async def post(self, action: str, body: bytes = b"", **query: str) -> int:
        try:
            status = (await self.api.handle(Request("POST", f"/v1/leases/billing/{action}", query, {}, body))).status
        except HttpError as error:
            status = error.status
        await asyncio.sleep(SETTLE_S)
        return int(status)

    async def queue(self, identity: str) -> asyncio.Task[leaderlease.Lease]:
        waiting = asyncio.create_task(self.other.acquire(NAME, identity))
        await asyncio.sleep(SETTLE_S)
        return waiting


@pytest.fixture
async def pod(
    request: pytest.FixtureRequest, virtual_time: VirtualTime, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> AsyncIterator[Pod]:
    """The holder of term 1."""
    monkeypatch.setattr(agent, "system_clock", lambda: (clock, 0))
    monkeypatch.setattr(agent, "FileWriter", lambda *_: SlowDisk())
    cluster = ServedCluster(virtual_time)
    await cluster.listen()
    made = Pod(await cluster.client("other", endpoint("1")), tmp_path)
    await made.other.declare(NAME, duration=getattr(request, "param", "1m"))
    await made.start()
    assert made.state() == ("leading", 1)
    yield made
    await made.kill()
    await cluster.close()


@pytest.mark.parametrize(
    ("query", "body"),
    [
        ({"term": "1"}, b""),
        ({}, b'{"term": 1}'),
        ({}, b'{"term": "1"}'),
        ({}, b'{"term": 1.0}'),
        ({}, b'{"term": 1, "state": "stepping_down"}'),
        ({}, b'{"term": 1, "successor": 7}'),
        ({"term": "1"}, b"done"),
        ({"term": "1"}, b'{"term": null}'),
        ({"term": "1"}, b'{"term": 1}'),
    ],
)
async def test_p16_repeated_release_does_not_end_the_next_term(pod: Pod, query: dict[str, str], body: bytes) -> None:
    assert await pod.post("release", body, **query) == 200
    assert pod.state() == ("leading", 2)
    rival = await pod.queue("pod-b")
    assert await pod.post("release", body, **query) == 409
    assert (pod.state(), rival.done()) == (("leading", 2), False)
    assert await pod.post("release", term="2") == 200
    assert (await rival).term == 3
    assert [await pod.post("release", term=term) for term in ("2", "3")] == [409, 409]


@pytest.mark.parametrize("action", ["release", "step-down", "transfer"])
@pytest.mark.parametrize("term", ["0", "2"])
async def test_p16_request_for_a_term_that_never_began_changes_nothing(pod: Pod, action: str, term: str) -> None:
    assert await pod.post(action, term=term, successor="pod-b") == 409
    assert pod.state() == ("leading", 1)


@pytest.mark.parametrize("action", ["release", "step-down", "transfer"])
async def test_p16_request_with_an_invalid_term_is_refused_and_logged_once(
    pod: Pod, caplog: pytest.LogCaptureFixture, action: str
) -> None:
    for term in ("null", "None", "undefined", "", "NaN", "1.5", "-1", "1,1"):
        assert await pod.post(action, term=term, successor="pod-b") == 400, term
    for value in (b"null", b'""', b"true", b"1.5", b"1e999", b"[1]", b'{"of": "billing"}'):
        assert await pod.post(action, b'{"term": %s}' % value, successor="pod-b") == 400, value
    assert pod.state() == ("leading", 1)
    (logged,) = (record.getMessage() for record in caplog.records if record.name == "leaderlease.sidecar.api")
    names(logged, NAME, action, "term", "'null'")


@pytest.mark.parametrize("action", ["release", "step-down", "transfer"])
async def test_p16_request_with_two_different_terms_is_refused(pod: Pod, action: str) -> None:
    for query, body in (
        ({"term": "2"}, b'{"term": 1}'),
        ({"term": "1"}, b'{"term": 2}'),
        ({"term": "1"}, b'{"term": "mine"}'),
        ({"term": "null"}, b'{"term": 1}'),
        ({}, b'{"term": 2, "term": 1}'),
    ):
        assert await pod.post(action, body, successor="pod-b", **query) == 400, (query, body)
    assert pod.state() == ("leading", 1)


async def test_p16_release_without_a_term_is_refused(pod: Pod) -> None:
    for body in (b"", b"{}", b"term=1", b"[1]", b'[["term", 1]]', b"\xff", b'{"term": ' + b"[" * 4000, b'{"token": 1}'):
        assert await pod.post("release", body) == 400, body
    assert pod.state() == ("leading", 1)


async def test_refused_release_keeps_the_lease_until_the_last_deadline(pod: Pod) -> None:
    rival = await pod.queue("pod-b")
    deadline_ms = clock().boot_ms + pod.document()["remaining_ms"]
    assert [await pod.post("step-down"), await pod.post("release")] == [202, 400]
    assert (await rival).term == 2
    assert clock().boot_ms >= deadline_ms


async def test_release_names_term_and_successor_in_one_body(pod: Pod) -> None:
    first, second = await pod.queue("pod-b"), await pod.queue("pod-c")
    assert await pod.post("release", b'{"term": 1, "successor": "pod-c"}') == 200
    assert (first.done(), second.done()) == (False, True)
    first.cancel()


@pytest.mark.parametrize("pod", ["never"], indirect=True)
async def test_restarted_sidecar_reports_and_releases_the_term_of_its_previous_process(pod: Pod) -> None:
    assert await pod.post("step-down", term="1") == 202
    await pod.kill()
    await pod.start()
    assert await pod.post("release", term="2") == 409
    assert pod.state() == ("stepping_down", 1)
    assert await pod.post("release", term="1") == 200


@pytest.mark.parametrize("action", ["step-down", "transfer"])
async def test_p16_step_down_applies_only_to_the_term_that_it_names(pod: Pod, action: str) -> None:
    await pod.post("release", term="1")
    assert await pod.post(action, term="1", successor="pod-b") == 409
    assert await pod.post(action, b'{"term": 1, "successor": "pod-b"}') == 409
    assert pod.state() == ("leading", 2)
    assert await pod.post(action, b'{"term": 2, "successor": "pod-b"}') == 202
    assert pod.state() == ("stepping_down", 2)


async def test_p16_standby_passes_on_the_term_of_a_step_down(pod: Pod) -> None:
    rival = await pod.queue("pod-b")
    await pod.post("release", term="1")
    lease = await rival
    assert [await pod.post("step-down", term=term) for term in ("0", "1")] == [409, 409]
    assert not lease.step_down_requested.is_set()
    assert await pod.post("step-down", term="2") == 202
    assert lease.step_down_requested.is_set()
