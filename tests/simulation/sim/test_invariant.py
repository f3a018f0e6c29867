"""Tests that the checker of the invariant refuses planted faults without a second believer, and passes the product."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.node.engine.grants.leases import Leases
from leaderlease.node.engine.lease import advance, attempts, releases
from leaderlease.node.engine.lease.effects import EndTenure, StopTimers
from leaderlease.node.engine.lease.state import Cancel, CandidateAttempt, PendingRelease, ReleaseKind
from leaderlease.node.engine.lease.step import Step
from leaderlease.paxos import acceptor, table
from leaderlease.paxos.acceptor import Acceptor
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Prepare, Renew, Renewed
from leaderlease.paxos.register import LAPSED, expiry
from leaderlease.wire.session import ReleaseRequest, RevokeRequest, Spec
from leaderlease.wire.session.members import MembersRequest
from simulation.sim.actor import Actor
from simulation.sim.invariant import CHECKED
from simulation.sim.plan import Lease, make_plan
from simulation.sim.scene import DURATION_MS, KEY, NAME, Scene
from simulation.sim.world import World

Script = Callable[[Scene], None]
Plant = Callable[[pytest.MonkeyPatch], None]
LOCK_DELAY_MS = 2_000
SEEDS_MAX = 2_000


# --- scenes ---


def hold(scene: Scene) -> None:
    holder = scene.candidate("c0", "n0")
    scene.wait(2 * DURATION_MS)
    assert scene.holds(holder)


def kill_majority(scene: Scene) -> None:
    holder = scene.candidate("c0", "n0")
    for name in ("n1", "n2"):
        scene.nodes[name].die("killed")
    scene.wait(1.0)
    assert scene.holds(holder)


def renew_at_member_that_has_promised(scene: Scene) -> None:
    """The timer of n1 ends, and it promises a rival's ballot. Then the holder's node needs n1 for a majority."""
    holder = scene.candidate("c0", "n0")
    scene.cut("n0", "n1", 1.2 * DURATION_MS)
    scene.wait(1.1 * DURATION_MS)
    rival = scene.nodes["n2"].member
    scene.nodes["n1"].driver.on_message(rival, Prepare(1, KEY, Ballot(1_000, rival, 1), "f" * 32))
    scene.wait(0.1 * DURATION_MS)
    scene.cut("n0", "n2", DURATION_MS)
    scene.wait(DURATION_MS)
    assert scene.holds(holder)


def expire_at_standby_node(scene: Scene) -> None:
    """A candidate waits at n1, which stands by and then misses the renewals."""
    holder = scene.candidate("c0", "n0")
    scene.candidate("c1", "n1")
    scene.cut("n0", "n1", 2 * DURATION_MS)
    scene.wait(2 * DURATION_MS)
    assert scene.holds(holder)


def _compact(scene: Scene) -> None:
    while scene.nodes["n0"].engine_parts.changes.answer(MembersRequest(0, compact=1)).step:
        scene.wait()


def compact(scene: Scene) -> None:
    holder = scene.candidate("c0", "n0")
    _compact(scene)
    assert scene.holds(holder)


def hand_over_beside_a_wrong_view(scene: Scene) -> None:
    """The history of n0 says that the successor has held and released the present term.

    A node could get such a history if it restarted with a value that was never chosen.
    """
    holder, successor = scene.candidate("c0", "n1"), scene.candidate("c1", "n2")
    node = scene.nodes["n0"]
    register = node.driver.acceptor.registers[KEY]
    unchosen = replace(register.value, holder=successor.campaigns[NAME].holder)
    views = node.engine_parts.views.chosen
    views.replace(NAME, register.accepted, unchosen)
    views.ended(NAME, unchosen.term, "released")
    holder.release(NAME, "")
    scene.wait()
    assert scene.holds(successor)


def _with_lock_delay(scene: Scene) -> Actor:
    scene.declare(Lease(NAME, DURATION_MS), Spec(DURATION_MS, LOCK_DELAY_MS))
    scene.wait()
    return scene.candidate("c0", "n0")


def hold_with_lock_delay(scene: Scene) -> None:
    holder = _with_lock_delay(scene)
    scene.wait(2 * DURATION_MS)
    assert scene.holds(holder)


def compact_during_lock_delay(scene: Scene) -> None:
    _with_lock_delay(scene).die("killed")
    scene.wait(1.1 * DURATION_MS)
    _compact(scene)


def compact_after_death(scene: Scene) -> None:
    scene.candidate("c0", "n0").die("killed")
    _compact(scene)


def release_for_holder(scene: Scene) -> None:
    """The holder hears of its loss at once, and may still work until its validity ends."""
    holder = scene.candidate("c0", "n0")
    scene.operator.ask(ReleaseRequest(0, NAME, holder.campaigns[NAME].holder.nonce, is_holder=False))
    scene.wait()
    assert not scene.holds(holder)


def refuse_during_ballot(scene: Scene) -> None:
    """Node n0 refuses a request while its ballot wins. The client does not hear that, and holds through n1."""
    scene.candidate("c1", "n0").release(NAME, "")
    scene.wait()
    for platter in scene.platters.values():
        platter.stalled_until = scene.engine.now + 50.0
    scene.declare(Lease(NAME, DURATION_MS), Spec(DURATION_MS, mode="Paused"))
    scene.wait(15.0)
    asking = scene.actors["c1"]
    asking.may_go_to(["n1", "n2"])
    scene.faults.cut([("n0", "c1")], "what n0 says to c1", DURATION_MS)
    asking.want(Lease(NAME, DURATION_MS), True)
    scene.wait(DURATION_MS)
    assert scene.holds(asking)


# --- faults ---


def guard_refuses_nobody(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(acceptor, "lifts_guard", lambda *arguments: True)


def timer_is_too_short(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(acceptor, "expiry", lambda value, now_ms: expiry(value, now_ms) - DURATION_MS // 20)


def renewal_restarts_no_timer(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Acceptor, "renew", lambda self, message, now_ms: Renewed(message.attempt))


def renewal_ignores_promises(patch: pytest.MonkeyPatch) -> None:
    renew = Acceptor.renew

    def renew_anyway(self: Acceptor, message: Renew, now_ms: int) -> Renewed:
        for register in self.registers.values():
            register.since = register.accepted
        return renew(self, message, now_ms)

    patch.setattr(Acceptor, "renew", renew_anyway)


def restart_forgets_timers(patch: pytest.MonkeyPatch) -> None:
    start = Acceptor.__init__

    def start_without_timers(self: Acceptor, *arguments: Any, **options: Any) -> None:
        start(self, *arguments, **options)
        for key in self.guarded:
            self.registers[key].expires_ms = LAPSED

    patch.setattr(Acceptor, "__init__", start_without_timers)


def standby_needs_no_release(patch: pytest.MonkeyPatch) -> None:
    def prepared_as_if_released(standby: Any, **fields: Any) -> Any:
        return replace(standby, **fields, is_released=True) if "prepared" in fields else replace(standby, **fields)

    patch.setattr(advance, "replace", prepared_as_if_released)


def epoch_carries_no_timer(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(table, "carried_expiry", lambda value, ends_ms, now_ms: now_ms)


def renewal_forgets_lock_delay(patch: pytest.MonkeyPatch) -> None:
    renew = Acceptor.renew

    def renew_for_the_duration(self: Acceptor, message: Renew, now_ms: int) -> Renewed:
        with pytest.MonkeyPatch.context() as meanwhile:
            meanwhile.setattr(acceptor, "expiry", lambda value, now_ms: expiry(value, now_ms) - value.lock_delay_ms)
            return renew(self, message, now_ms)

    patch.setattr(Acceptor, "renew", renew_for_the_duration)


def end_of_renewals_stops_timers(patch: pytest.MonkeyPatch) -> None:
    """The timers stop after the holder has heard of its loss."""
    end_tenure = Leases._end_tenure

    def stop_timers_too(self: Leases, key: str, effect: EndTenure) -> None:
        end_tenure(self, key, effect)
        stop = StopTimers(frozenset({effect.tenure.ballot}), effect.tenure.value)
        if effect.reason == "it was released":
            self._driver.ports.call_later(50, lambda: self.stop_timers(key, stop))

    patch.setattr(Leases, "_end_tenure", stop_timers_too)


def refused_grant_is_revoked(patch: pytest.MonkeyPatch) -> None:
    handle = attempts._handle_abandoned_grant

    def revoke_too(step: Step, attempt: CandidateAttempt, *, ballot: Ballot, value: Value, is_new: bool) -> None:
        handle(step, attempt, ballot=ballot, value=value, is_new=is_new)
        if is_new and attempt.cancel is Cancel.REQUEST_ONLY:
            releases.queue_release(step, PendingRelease(value.nonce, ReleaseKind.REVOKED, at_most=ballot))

    patch.setattr(attempts, "_handle_abandoned_grant", revoke_too)


CASES: list[tuple[Plant, Script, str]] = [
    (guard_refuses_nobody, hold, "would promise a rival's ballot"),
    (timer_is_too_short, hold, "would promise a rival's ballot"),
    (renewal_restarts_no_timer, hold, "would promise a rival's ballot"),
    (renewal_ignores_promises, renew_at_member_that_has_promised, "n1 has promised"),
    (restart_forgets_timers, kill_majority, "after a restart"),
    (standby_needs_no_release, expire_at_standby_node, "proposes another"),
    (epoch_carries_no_timer, compact, "would promise a rival's ballot"),
    (epoch_carries_no_timer, compact_after_death, "would promise a rival's ballot"),
    (epoch_carries_no_timer, compact_during_lock_delay, "would promise a rival's ballot"),
    (renewal_forgets_lock_delay, hold_with_lock_delay, "would promise a rival's ballot"),
    (end_of_renewals_stops_timers, release_for_holder, "would promise a rival's ballot"),
]
WITHOUT_BELIEVER = (compact_after_death, compact_during_lock_delay, release_for_holder)
"""The holder of these scenes has died, or has heard of its loss."""


def verdict_of_invariant(script: Script) -> str:
    """Return the first violation of the invariant, and check that no second client believes by then."""
    scene = Scene(script)
    violated = scene.referee.violated
    # Checkers of single rules would see some of these faults first.
    vars(scene.referee)["violated"] = lambda text: violated(text) if text.startswith("protection:") else None
    violation = scene.run().violation
    assert len(scene.referee.held()) == (0 if script in WITHOUT_BELIEVER else 1)
    return violation


@pytest.mark.parametrize("script", dict.fromkeys(script for _, script, _ in CASES))
def test_product_keeps_the_invariant(script: Script) -> None:
    result = Scene(script).run()
    assert not result.violation
    assert result.counts[CHECKED]


@pytest.mark.parametrize(("plant", "script", "flaw"), CASES, ids=lambda part: getattr(part, "__name__", ""))
def test_planted_fault_breaks_the_invariant_without_a_second_believer(
    plant: Plant, script: Script, flaw: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    violation = verdict_of_invariant(script)
    assert violation.startswith("protection:")
    assert flaw in violation


def test_s5_grant_whose_request_was_refused_is_not_ended_without_proof() -> None:
    assert not Scene(refuse_during_ballot).run().violation


def test_end_without_proof_is_found_before_the_client_believes(monkeypatch: pytest.MonkeyPatch) -> None:
    refused_grant_is_revoked(monkeypatch)
    assert Scene(refuse_during_ballot).run().violation.startswith("proof:")


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("plant", "deed", "verdict"),
    [
        (refused_grant_is_revoked, "redeclare_in_ballot", "proof:"),
        (end_of_renewals_stops_timers, "release_for_another", "protection:"),
        (renewal_forgets_lock_delay, "redeclare", "protection:"),
    ],
)
def test_seeds_find_a_planted_fault(plant: Plant, deed: str, verdict: str, monkeypatch: pytest.MonkeyPatch) -> None:
    plant(monkeypatch)
    plans = (plan for plan in map(make_plan, range(SEEDS_MAX)) if deed in plan.deeds and plan.is_declared)
    assert any(World(plan).run().violation.startswith(verdict) for plan in plans)


def test_h23_wrong_history_at_one_node_stops_no_timer() -> None:
    assert not verdict_of_invariant(hand_over_beside_a_wrong_view)


@pytest.mark.parametrize(
    ("duration_ms", "order"),
    [
        pytest.param(None, lambda nonce: RevokeRequest(0, NAME, 1), id="revocation"),
        pytest.param(None, lambda nonce: ReleaseRequest(0, NAME, nonce, is_holder=False), id="release of a lock"),
        pytest.param(DURATION_MS, lambda nonce: ReleaseRequest(0, NAME, nonce, is_holder=True), id="release --ended"),
    ],
)
def test_order_of_an_administrator_ends_a_belief(duration_ms: int | None, order: Callable[[str], Any]) -> None:
    def end_unnoticed(scene: Scene) -> None:
        holder = scene.candidate("c0", "n0", duration_ms)
        scene.cut("c0", "n0", DURATION_MS)
        scene.operator.ask(order(holder.campaigns[NAME].holder.nonce))
        scene.wait()
        assert scene.holds(holder)
        assert not any(node.driver.acceptor.count_held(node.ports.now_ms()) for node in scene.nodes.values())

    assert not verdict_of_invariant(end_unnoticed)


def test_checker_fails_if_nobody_has_believed() -> None:
    assert "no belief was checked" in Scene(lambda scene: scene.wait()).run().violation


def test_checker_does_not_change_the_run() -> None:
    unchecked = Scene(expire_at_standby_node)
    unchecked.engine.after_step = lambda: None
    assert unchecked.run().digest == Scene(expire_at_standby_node).run().digest
