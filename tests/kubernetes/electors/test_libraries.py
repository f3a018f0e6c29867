"""What each library writes, and the habits for which the endpoint's rules allow. A new version may change them."""

import signal
from dataclasses import replace

import pytest

from electors.libraries import (
    CLIENT_GO,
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
from support.checkers.history import Violation
from support.sidecars import Reply
from support.waiting import until

PROTOBUF = "application/vnd.kubernetes.protobuf"
MERGE_PATCH = "application/merge-patch+json"
WRITES = {
    CLIENT_GO: ("PUT", PROTOBUF),
    RUNTIME: ("PUT", PROTOBUF),
    PYTHON: ("PUT", None),
    FABRIC8: ("PATCH", MERGE_PATCH),
    JAVA: ("PUT", "application/json; charset=utf-8"),
    RUST: ("PATCH", MERGE_PATCH),
}


@each(short=GO_AND_PYTHON)
def test_l13_endpoint_accepts_the_claim_and_the_renewals_in_the_librarys_format(world: World, library: str) -> None:
    pod, tap = world.tapped(ENDLESS)
    pod.start(library).until("started")
    until("two renewals", lambda: len(tap.accepted_writes()) >= 3)
    writes = [one.request for one in tap.accepted_writes()]
    assert {(one.method, one.headers.get("Content-Type")) for one in writes} == {WRITES[library]}
    if library == RUST:
        assert [one.json["spec"].get("holderIdentity") for one in writes[:3]] == ["a", None, None]
        assert not any("resourceVersion" in one.json["metadata"] for one in writes)


@each(CLIENT_GO, FABRIC8)
def test_library_releases_before_it_tells_the_program_to_stop(world: World, library: str) -> None:
    """That is why the endpoint waits for the grace (L5)."""
    pod, tap = world.tapped(ENDLESS)
    pod.start(library).until("started")
    believed_at_release = []

    def answer(request: Request) -> Reply:
        reply = tap.forward(request)
        if request.method != "GET" and reply.status == 200 and not reply.json["spec"]["holderIdentity"]:
            believed_at_release.append(pod.elector.believes)
        return reply

    tap.answer = answer
    pod.elector.stop()
    assert believed_at_release == [True]
    if library == FABRIC8:
        spec = tap.accepted_writes()[-1].request.json["spec"]
        assert "holderIdentity" not in spec
        assert spec["leaseDurationSeconds"] == 1


@each(FABRIC8_7)
def test_library_starts_leading_when_a_read_shows_its_identity(world: World, library: str) -> None:
    """That is why other pods see a prefix (L9)."""
    pod, tap = world.tapped(ENDLESS)
    pod.start(library).until("started")
    pod.elector.kill()
    tap.answer = lambda request: tap.forward(request) if request.method == "GET" else failure(409)
    pod.start(library).until("started")


@each()
def test_l9_library_claims_a_vacant_lease_without_waiting_for_its_own_duration(world: World, library: str) -> None:
    world.declare(replace(ENDLESS, lease=500))
    world.pod("a").start(library).until("started")


@each(RUST)
def test_library_ignores_an_empty_holder_until_the_record_has_expired(world: World, library: str) -> None:
    """That is why a free Lease was renewed in the year 2000 (L9)."""
    pod, tap = world.tapped(ENDLESS)

    def unexpired(request: Request) -> Reply:
        reply = tap.forward(request)
        return Reply(reply.status, reply.headers, reply.body.replace(b'"2000-', b'"2999-'))

    tap.answer = unexpired
    pod.start(library)
    until("it has polled", lambda: len(tap.exchanges) >= 4)
    assert {one.request.method for one in tap.exchanges} == {"GET"}
    tap.answer = tap.forward
    pod.elector.until("started")


@each(PYTHON)
def test_library_ends_at_a_refused_connection_and_the_restarted_program_keeps_the_term(
    world: World, library: str
) -> None:
    first, _ = world.leader_and_standby(library, ENDLESS)
    term = world.term()
    first.endpoint.until_saved()
    first.endpoint.kill()
    assert first.elector.exit_code() == 1
    assert "urllib3.exceptions" in first.elector.output
    first.endpoint.start()
    first.start(library).until("started")
    assert world.term() == term


@each(PYTHON)
def test_library_without_a_timeout_believes_for_as_long_as_its_endpoint_is_frozen(world: World, library: str) -> None:
    """The guarantee excludes this case. So here the check of the logs must find a real overlap."""
    first, second = world.leader_and_standby(library, SHORT)
    first.endpoint.signal(signal.SIGSTOP)
    second.elector.until("started")
    with pytest.raises(Violation):
        world.check_beliefs()
    first.endpoint.signal(signal.SIGCONT)
    assert first.elector.exit_code() == 1
    world.electors.remove(first.elector)
