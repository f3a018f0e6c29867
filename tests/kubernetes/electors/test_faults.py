"""Real election libraries at real endpoints and nodes, through every fault.

The fixture ``world`` checks afterwards that no two electors believed at the same time. The short selection runs each
fault with one library.
"""

import signal

import pytest

from electors.libraries import (
    ALL,
    CLIENT_GO,
    DEFAULT,
    ENDLESS,
    FABRIC8,
    FABRIC8_7,
    GO_AND_PYTHON,
    JAVA,
    PYTHON,
    RUNTIME,
    RUST,
    SHORT,
    each,
)
from electors.tap import Request, failure
from electors.world import World
from leaderlease.paxos.membership import ERA_BITS
from support.sidecars import Reply
from support.waiting import until


@each(CLIENT_GO, RUNTIME, FABRIC8, JAVA, RUST, short=[CLIENT_GO])
@pytest.mark.parametrize(
    "how", [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.slow)], ids=lambda one: one.name
)
def test_l8_leader_keeps_its_term_when_the_endpoint_restarts(world: World, library: str, how: signal.Signals) -> None:
    """Python's library ends at the first refused connection: see ``test_libraries.py``."""
    first, second = world.leader_and_standby(library, DEFAULT, "--release-on-exit")
    term = world.term()
    first.endpoint.until_saved()
    first.endpoint.signal(how)
    first.endpoint.exit_code()
    first.endpoint.start()
    world.check_keeps_leading(first)
    assert world.term() == term
    first.elector.stop()
    second.elector.until("started")


@each(short=[RUNTIME])
@pytest.mark.parametrize(
    "how", [signal.SIGSTOP, pytest.param(signal.SIGKILL, marks=pytest.mark.slow)], ids=lambda one: one.name
)
def test_l3_leader_keeps_its_term_when_its_node_fails(world: World, library: str, how: signal.Signals) -> None:
    first, second = world.leader_and_standby(library, SHORT)
    term = world.term()
    node = world.serving_node
    assert node.process is not None
    node.process.send_signal(how)
    world.check_keeps_leading(first)
    assert world.term() == term
    first.delete()
    second.elector.until("started")


@each(short=[PYTHON])
def test_l6_standby_follows_a_killed_program(world: World, library: str) -> None:
    first, second = world.leader_and_standby(library, SHORT)
    first.elector.kill()
    second.elector.until("started")
    assert first.endpoint.is_running


@each(short=[RUNTIME])
def test_standby_follows_a_killed_pod(world: World, library: str) -> None:
    first, second = world.leader_and_standby(library, SHORT)
    first.kill()
    second.elector.until("started")


@each(CLIENT_GO, RUNTIME, FABRIC8, JAVA, RUST, short=[CLIENT_GO])
def test_l5_standby_follows_a_program_that_releases(world: World, library: str) -> None:
    first, second = world.leader_and_standby(library, ENDLESS)
    first.elector.stop()
    second.elector.until("started")


@each(PYTHON, short=[PYTHON])
def test_l8_standby_follows_a_deleted_pod_whose_library_cannot_release(world: World, library: str) -> None:
    first, second = world.leader_and_standby(library, ENDLESS, "--release-on-exit")
    first.delete()
    second.elector.until("started")


@each(short=[PYTHON])
def test_l3_leader_that_is_cut_off_stops_before_the_standby_starts(world: World, library: str) -> None:
    first, second = world.leader_and_standby(library, SHORT)
    first.relay.cut()
    second.elector.until("started")
    assert first.elector.exit_code() == 1
    first.relay.mend()
    first.start(library)
    second.delete()
    first.elector.until("started")


@each(short=[CLIENT_GO])
def test_l9_only_one_of_two_pods_with_equal_identities_leads(world: World, library: str) -> None:
    """This happens when a pod of a StatefulSet is deleted by force."""
    world.declare(SHORT)
    first = world.pod("web-0")
    first.start(library).until("started")
    second = world.pod("web-0")
    second.start(library)
    second.until_it_campaigns()
    world.check_keeps_leading(first)
    first.kill()
    second.elector.until("started")


@each(short=[RUNTIME])
def test_l1_program_that_restarts_with_a_new_identity_gets_a_new_term(world: World, library: str) -> None:
    world.declare(SHORT)
    pod = world.pod("a")
    pod.start(library, identity="a_1").until("started")
    term = world.term()
    pod.elector.kill()
    pod.start(library, identity="a_2").until("started")
    assert world.term() > term


@each()
def test_l1_program_that_restarts_with_its_identity_keeps_the_term(world: World, library: str) -> None:
    first, _ = world.leader_and_standby(library, ENDLESS)
    term = world.term()
    first.elector.kill()
    first.start(library).until("started")
    assert world.term() == term


@each(FABRIC8_7)
@pytest.mark.parametrize("trial", range(3))
def test_l9_leader_whose_writes_all_fail_stops_when_it_is_cut_off(world: World, library: str, trial: int) -> None:
    """fabric8 7.5 leads while reads show its identity, as after a restart during a cut.

    Until a write succeeds, it has no deadline and reads at random intervals, so one trial may miss an overlap.
    """
    first, tap = world.tapped(DEFAULT)

    def hide_success(request: Request) -> Reply:
        reply = tap.forward(request)
        return reply if request.method == "GET" else failure(409)

    tap.answer = hide_success
    first.start(library).until("started")
    second = world.pod("b")
    second.start(RUST, times=ENDLESS)  # it polls often
    second.until_it_campaigns()
    assert first.elector.believes
    first.relay.cut()
    second.elector.until("started")


@each(short=[CLIENT_GO])
def test_l10_libraries_elect_in_a_new_era(world: World, library: str) -> None:
    first, second = world.leader_and_standby(library, SHORT)
    world.begin_new_era()
    second.elector.until("started")
    assert world.term() >> ERA_BITS == 1
    assert first.elector.exit_code() == 1
    world.check_keeps_leading(second)


@pytest.mark.parametrize(
    ("libraries", "end"),
    [(GO_AND_PYTHON, "delete"), *(pytest.param(ALL, end, marks=pytest.mark.slow) for end in ("delete", "kill"))],
    ids=["three-delete", "all-delete", "all-kill"],
)
def test_different_libraries_lead_one_after_the_other(world: World, libraries: tuple[str, ...], end: str) -> None:
    world.declare(SHORT)
    pods = [world.pod(library, "--release-on-exit") for library in libraries]
    for pod, library in zip(pods, libraries, strict=True):
        pod.start(library)
    for pod in pods:
        pod.until_it_campaigns()
    terms = []
    while pods:
        (leader,) = until("a leader", lambda: [pod for pod in pods if pod.elector.believes], poll_s=0.1)
        terms.append(world.term())
        getattr(leader, end)()
        pods.remove(leader)
    assert terms == sorted(set(terms))
