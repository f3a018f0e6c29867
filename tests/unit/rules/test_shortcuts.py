"""Tests each shortcut of the protocol with a change of members, a compaction, a restart or a new era at each step.

A message between nodes takes 1 ms, and so each millisecond is a step. Bob always waits at node 3.
"""

import itertools
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from leaderlease.client.core.campaign import Campaign
from leaderlease.node.engine.core.vacant import SWEEP_MS
from leaderlease.node.engine.members.read_repair import READ_AFTER_MS
from leaderlease.paxos.lease import Holder
from leaderlease.paxos.membership import MEMBER_KEY
from leaderlease.paxos.messages import Accept, CopyPage, Peek, Prepare
from support.eras import recover
from support.nodes import Cluster, nowhere, of_kind
from support.programs import Program, run
from support.vacant import in_memory, keep_in_memory

DURATION_MS = 300
STEPS = 10
"""No shortcut takes longer, in milliseconds."""


class Scene:
    """Three nodes, a learner, and three clients. A method prepares a shortcut, and returns the call that starts it."""

    def __init__(self) -> None:
        self.cluster = cluster = Cluster()
        cluster.add_learner(4)
        self.sent: list[Any] = []
        deliver = cluster._deliver

        def later(source: str, target: str, message: Any) -> None:
            self.sent.append(message)
            cluster.at(1, partial(deliver, source, target, message))

        cluster._deliver = later  # type: ignore[method-assign]
        self.alice, self.carol, self.bob = self.programs = [Program(cluster, member) for member in "113"]
        self.paused: list[Program] = []
        self._nonces = itertools.count(1)
        for node in cluster.nodes.values():
            node.ping()
        # The first ballot of an epoch raises the ceilings.
        self.carol.want(self._holder(), "shop/other", None)
        self.run(30)
        self.carol.campaigns.clear()
        self.carol.won.clear()

    def _holder(self) -> Holder:
        return Holder("client", "", f"{next(self._nonces):032x}")

    def want(self, program: Program) -> Campaign:
        return program.want(self._holder(), duration_ms=DURATION_MS)

    def run(self, elapsed_ms: int, turn_ms: int = 5) -> None:
        running = [program for program in self.programs if program not in self.paused]
        run(self.cluster, elapsed_ms, *running, paused=tuple(self.paused), turn_ms=turn_ms)

    def _held(self) -> Campaign:
        campaign = self.want(self.alice)
        self.run(20)
        assert self.alice.believed()
        return campaign

    def _release(self, campaign: Campaign) -> None:
        self.alice.core.campaigns.release(campaign, "", self.alice.now)
        self.alice.send()

    def _wake(self) -> None:
        self.paused.clear()
        self.alice.core.tick(self.alice.now)
        self.alice.send()
        self.cluster.run()

    def move(self) -> Callable[[], object]:
        self._held()
        self.want(self.bob)
        self.run(20)
        return partial(self.alice.connect, 2)

    def late_grant(self) -> Callable[[], object]:
        self.want(self.alice)
        self.paused = [self.alice]
        self.run(20)
        self.want(self.bob)
        self.run(DURATION_MS // 2)
        return self._wake

    def superseded_grant(self) -> Callable[[], object]:
        self.late_grant()
        self.cluster.loses = of_kind(Accept, CopyPage, source="3")
        self.run(DURATION_MS // 2)
        assert self.cluster[3].register().accepted > self.cluster[1].register().accepted
        return self._wake

    def next_ballot(self) -> Callable[[], object]:
        self._release(self._held())
        self.run(10)
        return partial(self.want, self.carol)

    def standby(self) -> Callable[[], object]:
        campaign = self._held()
        self.want(self.bob)
        self.run(40)
        return partial(self._release, campaign)

    def after_expiry(self) -> Callable[[], object]:
        self._held()
        self.paused = [self.alice]
        self.alice.link.cut()
        self.run(DURATION_MS + 50)
        return partial(self.want, self.carol)

    def undeclared(self) -> Callable[[], object]:
        return partial(self.want, self.carol)

    def only_on_disk(self) -> Callable[[], object]:
        self._release(self._held())
        self.run(2 * SWEEP_MS, turn_ms=50)
        assert in_memory(self.cluster, 2) == ["shop/other"]
        return partial(self.want, self.carol)

    def missed_value(self) -> Callable[[], object]:
        self.cluster.crash(2)
        self._held()
        self.paused = [self.alice]
        self.cluster.restart(2)
        self.run(READ_AFTER_MS - 5)
        return lambda: None

    # --- events: each method prepares one, and returns the call that lets it happen ---

    def _chosen_later(self, request: Callable[[], object]) -> Callable[[], None]:
        self.cluster.holds = lambda source, target, message: type(message) is Accept and message.key == MEMBER_KEY
        request()
        self.run(200, turn_ms=50)
        assert self.cluster.held
        return self.cluster.let_through

    def change(self) -> Callable[[], None]:
        return self._chosen_later(partial(self.cluster.change, 1, add="4", run_ms=0))

    def compaction(self) -> Callable[[], None]:
        return self._chosen_later(partial(self.cluster.compact, 1, run_ms=0))

    def restart(self, members: str) -> Callable[[], None]:
        def happen() -> None:
            for member in members:
                self.cluster.restart(member)
            self._reconnect()

        return happen

    def era(self) -> Callable[[], None]:
        def happen() -> None:
            for member in self.cluster.nodes:
                self.cluster.crash(member)
            del self.cluster.nodes["4"]
            # F3: the founders wait for the longest grant.
            self.run(DURATION_MS, turn_ms=50)
            recover(self.cluster)
            self._reconnect()

        return happen

    def _reconnect(self) -> None:
        for program in self.programs:
            if program.link.node.ports.is_over or not program.core.exchange.is_open:
                program.connect(program.link.node.driver.member)


SKIPS: dict[Callable[[Scene], Callable[[], object]], tuple[type, ...]] = {
    Scene.move: (Prepare, Accept),
    Scene.late_grant: (Prepare, Accept),
    Scene.superseded_grant: (),
    Scene.next_ballot: (Prepare, Peek),
    Scene.standby: (Prepare, Peek),
    Scene.after_expiry: (),
    Scene.undeclared: (),
    Scene.only_on_disk: (),
    Scene.missed_value: (Prepare, Accept),
}
"""The shortcuts, each with the messages that it does without."""
EVENTS: dict[str, Callable[[Scene], Callable[[], None]]] = {
    "change": Scene.change,
    "compaction": Scene.compaction,
    "restart of the proposer": partial(Scene.restart, members="1"),
    "restart of the others": partial(Scene.restart, members="23"),
    "era": Scene.era,
}
CHANGE_STEPS = 8
"""So many steps pass from the proposal of the next members until they have opened the epoch."""


@pytest.fixture(autouse=True)
def _none_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    keep_in_memory(monkeypatch, 0)


@pytest.mark.parametrize("shortcut", [shortcut for shortcut, skipped in SKIPS.items() if skipped])
def test_scene_takes_its_shortcut(shortcut: Callable[[Scene], Callable[[], object]]) -> None:
    scene = Scene()
    start = shortcut(scene)
    scene.sent.clear()
    start()
    scene.run(STEPS, turn_ms=1)
    assert [message for message in scene.sent if isinstance(message, SKIPS[shortcut])] == []
    assert len({node.register().accepted for node in map(scene.cluster.__getitem__, "123")}) == 1
    assert shortcut is Scene.missed_value or any(program.believed() for program in scene.programs)


@pytest.mark.slow
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.parametrize("shortcut", SKIPS)
def test_event_at_any_step_of_a_shortcut_leaves_one_believer_and_rising_terms(
    shortcut: Callable[[Scene], Callable[[], object]], event: str
) -> None:
    for step in range(-CHANGE_STEPS if event in ("change", "compaction") else -1, STEPS):
        scene = Scene()
        cluster, happen = scene.cluster, EVENTS[event](scene)
        start = shortcut(scene)
        first, second = (happen, start) if step < 0 else (start, happen)
        first()
        scene.run(abs(step), turn_ms=1)
        second()
        scene.want(scene.bob)
        scene.want(scene.carol)
        scene.run(2 * STEPS, turn_ms=1)
        # Whoever believes now hears nothing more, while the others compete.
        scene.paused = [program for program in scene.programs if program.believed()]
        cluster.loses = nowhere
        began_ms = cluster.now_ms
        while not any(at_ms > began_ms for program in scene.programs for at_ms, _ in program.won):
            assert cluster.now_ms < began_ms + 10 * DURATION_MS, f"step {step}: nobody else gets the lease"
            scene.run(50, turn_ms=10)
        terms = [term for _, term in sorted(won for program in scene.programs for won in program.won)]
        assert terms == sorted(set(terms)), f"step {step}"
        assert cluster[2].driver.epoch == (2 if event in ("change", "compaction") else 1)
