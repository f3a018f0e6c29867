"""Writes that fail or hang, against a fake API server. ``apiserver/test_obstacles.py`` uses a real one."""

import asyncio

import pytest

from leaderlease.controller import writer as module
from leaderlease.controller.actions import Action, Delete, Post
from leaderlease.controller.attempts import target_of
from leaderlease.controller.kube.apiserver import ApiError
from leaderlease.controller.kube.queue import QueueKey
from leaderlease.controller.kube.resource import LEADER_LEASE, LEASE, SERVICE
from leaderlease.controller.writer import EVENTS_MAX, SLOW_MAX, WriteFailed, Writer, Writes
from support.controller import RecordingQueue, empty_cache
from support.waiting import PATIENCE_S, until_async

KEY = QueueKey.lease("shop", "billing")
OTHER = QueueKey.lease("other", "billing")


class Server:
    """A fake API server that rejects or blocks writes depending on the object's name."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.errors: dict[str, Exception] = {}
        self.released = asyncio.Event()
        self.queue = RecordingQueue()
        cache = empty_cache()
        metadata = {"namespace": "shop", "name": "billing", "uid": "uid-old", "resourceVersion": "1"}
        cache.put(LEADER_LEASE, {"metadata": metadata})
        self.writer = Writer(self, cache, self.queue, QueueKey.quorum("default"), asyncio.Event())
        self.writes = Writes(self.writer, KEY)
        """A pass that does not end."""

    def permits(self, action: Action) -> bool:
        return True

    async def carry_out(self, action: Action) -> None:
        name = target_of(action).name
        self.asked.append(name)
        if name.startswith("held"):
            await self.released.wait()
        if name in self.errors:
            raise self.errors[name]

    def failed(self) -> list[str]:
        """Return the names of the reported failures."""
        return [one.target.name for one in self.writer.failures(KEY)]


def delete(name: str, namespace: str = "shop") -> Delete:
    """Return a Delete action, which stands for an arbitrary write."""
    return Delete(SERVICE, namespace, name, "uid")


def post(name: str, uid: str = "uid-old") -> Post:
    """Return an Event about an object."""
    return Post({"metadata": {"namespace": "shop", "name": name}, "regarding": {"uid": uid}})


async def test_write_failure_is_cleared_when_the_write_is_no_longer_needed() -> None:
    """An unexpected exception is also recorded as a failure and must not propagate."""
    server = Server()
    server.errors = {"a": ApiError(403, "quota"), "b": KeyError("bug")}
    for name in "abc":
        await server.writes.apply([delete(name)])
    assert server.failed() == ["a", "b"]
    with server.writer.reconciling(KEY) as writes:
        writes.want(delete("a"))
    assert server.failed() == ["a"]
    server.writes.plan([])
    assert (server.failed(), server.writer.next_s(KEY), server.writer._failing) == ([], None, set())


async def test_writer_retries_only_the_newest_events_when_too_many_are_rejected() -> None:
    """The Events are retried even though the latest reconciliation no longer requests them."""
    server, names = Server(), [f"event-{number}" for number in range(EVENTS_MAX + 2)]
    server.errors = dict.fromkeys(names, ApiError(403, "policy"))
    for name in names:
        await server.writes.apply([post(name)])
    server.writes.plan([])
    server.errors, server.asked = {}, []
    server.writer.end_pauses()
    await server.writes.repeat_events()
    assert (server.asked, server.failed()) == (names[2:], [])


async def test_concurrent_slow_writes_are_limited_per_kind_and_namespace(monkeypatch: pytest.MonkeyPatch) -> None:
    """No write is sent twice. When the slow writes finish, the lease is requeued and the deferred write can start."""
    monkeypatch.setattr(module, "PATIENCE_S", 0.0)
    monkeypatch.setattr(module, "PATIENCE_SHORT_S", 0.0)
    server, names = Server(), [f"held-{number}" for number in range(SLOW_MAX + 1)]
    for name in (names[0], *names):
        await server.writes.apply([delete(name)])
    assert server.asked == names[:-1]
    assert sorted(server.failed()) == names
    assert Writes(server.writer, OTHER).due([delete("a", "other")])
    assert server.writes.due([Delete(LEASE, "shop", "a", "uid")])
    server.released.set()
    await until_async(lambda: server.queue.added.count((KEY, True)) == SLOW_MAX)
    assert server.writes.due([delete(names[-1])])
    assert server.failed() == []


async def test_wait_for_a_write_is_shorter_only_in_a_namespace_with_slow_writes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The normal wait is made endless, so a write that gets it ends only when the server answers."""
    server = Server()
    monkeypatch.setattr(module, "PATIENCE_S", 0.0)
    await server.writes.apply([delete("held-first")])
    monkeypatch.setattr(module, "PATIENCE_S", None)
    elsewhere = asyncio.create_task(Writes(server.writer, OTHER).apply([delete("held-other", "other")]))
    await until_async(lambda: "held-other" in server.asked)
    async with asyncio.timeout(PATIENCE_S):
        await server.writes.apply([delete("held-second")])
    assert not elsewhere.done()
    server.released.set()
    await elsewhere


async def test_remaining_writes_are_skipped_when_a_required_write_fails() -> None:
    """A failure to post an Event does not block later writes.

    A write's failure is cleared once a reconciliation no longer requests that write.
    """
    server = Server()
    server.errors = {"event": ApiError(403, "policy"), "a": ApiError(403, "quota")}
    with server.writer.reconciling(KEY) as writes, pytest.raises(WriteFailed, match="quota"):
        await writes.require([post("event"), delete("a"), delete("b")])
    assert server.asked == ["event", "a"]
    assert server.failed() == ["event", "a"]
    with server.writer.reconciling(KEY) as writes:
        await writes.repeat_events()
    assert server.failed() == ["event"]


async def test_terminating_namespace_suppresses_events_only_for_its_own_objects() -> None:
    """Objects are matched by UID, so Events in a new namespace of the same name are posted immediately."""
    server = Server()
    server.errors = {"first": ApiError(403, "terminating", is_ending=True)}
    for action in (post("first"), post("second"), post("third", "uid-new")):
        await server.writes.apply([action])
    assert (server.asked, server.failed()) == (["first", "third"], [])


async def test_event_is_silently_retried_after_an_api_server_outage() -> None:
    server = Server()
    server.errors = {"event": ApiError(0, "connection refused")}
    await server.writes.apply([post("event")])
    assert server.failed() == []
    server.errors = {}
    server.writer.end_pauses()
    await server.writes.repeat_events()
    assert server.asked == ["event", "event"]


async def test_pass_that_raises_forgets_no_failure() -> None:
    """It may have ended before it could ask for the write again."""
    server = Server()
    server.errors = {"a": ApiError(403, "quota")}
    await server.writes.apply([delete("a")])
    with pytest.raises(ApiError), server.writer.reconciling(KEY):
        raise ApiError(0, "connection refused")
    assert server.failed() == ["a"]
