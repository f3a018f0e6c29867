"""Writes that fail or hang, before a scripted API server. ``apiserver/test_obstacles.py`` has a real one."""

import asyncio

import pytest

from leaderlease.controller import writer as module
from leaderlease.controller.actions import Action, Delete, Post
from leaderlease.controller.attempts import target_of
from leaderlease.controller.kube.apiserver import ApiError
from leaderlease.controller.kube.resource import LEASE, SERVICE
from leaderlease.controller.writer import EVENTS_MAX, SLOW_MAX, WriteFailed, Writer
from support.waiting import until_async

SUBJECT = ("lease", "shop", "billing")


class Server:
    """Refuses or holds the writes of some names."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.errors: dict[str, Exception] = {}
        self.released = asyncio.Event()
        self.writer = Writer(self._carry_out, lambda action: True, lambda namespace: ["uid-old"])

    async def _carry_out(self, action: Action) -> None:
        name = target_of(action).name
        self.asked.append(name)
        if name.startswith("held"):
            await self.released.wait()
        if name in self.errors:
            raise self.errors[name]

    def failed(self) -> list[str]:
        """Return the names of the reported failures."""
        return [one.target.name for one in self.writer.failures(SUBJECT)]


def delete(name: str, namespace: str = "shop") -> Delete:
    """Return any write."""
    return Delete(SERVICE, namespace, name, "uid")


def post(name: str, uid: str = "uid-old") -> Post:
    """Return an Event about an object."""
    return Post({"metadata": {"namespace": "shop", "name": name}, "regarding": {"uid": uid}})


async def test_failure_is_kept_while_its_write_is_wanted() -> None:
    """Also that of a bug, which must not escape."""
    server = Server()
    server.errors = {"a": ApiError(403, "quota"), "b": KeyError("bug")}
    for name in "abc":
        await server.writer.write(SUBJECT, delete(name))
    assert server.failed() == ["a", "b"]
    server.writer.keep(SUBJECT, [target_of(delete("a"))])
    assert server.failed() == ["a"]
    server.writer.keep(SUBJECT, [])
    assert (server.failed(), server.writer.next_s(SUBJECT), server.writer.failing()) == ([], None, set())


async def test_newest_refused_events_are_posted_later() -> None:
    """No plan wants them any more."""
    server, names = Server(), [f"event-{number}" for number in range(EVENTS_MAX + 2)]
    server.errors = dict.fromkeys(names, ApiError(403, "policy"))
    for name in names:
        await server.writer.write(SUBJECT, post(name))
    server.writer.keep(SUBJECT, [])
    server.errors, server.asked = {}, []
    server.writer.end_pauses()
    await server.writer.repeat_events(SUBJECT)
    assert (server.asked, server.failed()) == (names[2:], [])


async def test_slow_writes_are_bounded_by_kind_and_namespace(monkeypatch: pytest.MonkeyPatch) -> None:
    """None is sent twice. When they end, the subject is queued, and the one that waited is due."""
    monkeypatch.setattr(module, "PATIENCE_S", 0.0)
    monkeypatch.setattr(module, "PATIENCE_SHORT_S", 0.0)
    server, ended, names = Server(), [], [f"held-{number}" for number in range(SLOW_MAX + 1)]
    server.writer.on_end = ended.append
    for name in (names[0], *names):
        await server.writer.write(SUBJECT, delete(name))
    assert server.asked == names[:-1]
    assert sorted(server.failed()) == names
    assert server.writer.is_due(("lease", "other", "billing"), delete("a", "other"))
    assert server.writer.is_due(SUBJECT, Delete(LEASE, "shop", "a", "uid"))
    server.released.set()
    await until_async(lambda: len(ended) == SLOW_MAX)
    assert server.writer.is_due(SUBJECT, delete(names[-1]))
    assert server.failed() == []


async def test_required_step_stops_those_that_depend_on_it() -> None:
    """An Event does not. A round that no longer asks for the step forgets its failure."""
    server = Server()
    server.errors = {"event": ApiError(403, "policy"), "a": ApiError(403, "quota")}
    with pytest.raises(WriteFailed, match="quota"):
        await server.writer.require(SUBJECT, [post("event"), delete("a"), delete("b")])
    assert server.asked == ["event", "a"]
    await server.writer.conclude(SUBJECT)
    assert server.failed() == ["event", "a"]
    await server.writer.conclude(SUBJECT)
    assert server.failed() == ["event"]


async def test_terminating_namespace_is_known_by_its_objects() -> None:
    """Those of a new namespace with its name are served at once."""
    server = Server()
    server.errors = {"first": ApiError(403, "terminating", is_ending=True)}
    for action in (post("first"), post("second"), post("third", "uid-new")):
        await server.writer.write(SUBJECT, action)
    assert (server.asked, server.failed()) == (["first", "third"], [])


async def test_outage_of_the_api_server_causes_no_late_warning_about_an_event() -> None:
    """The Event itself is posted when the API server is back."""
    server = Server()
    server.errors = {"event": ApiError(0, "connection refused")}
    await server.writer.write(SUBJECT, post("event"))
    assert server.failed() == []
    server.errors = {}
    server.writer.end_pauses()
    await server.writer.repeat_events(SUBJECT)
    assert server.asked == ["event", "event"]
