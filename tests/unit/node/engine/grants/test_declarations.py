"""Lease declarations: their validation, their encoding, and the settings that are sent with a grant."""

import msgspec
import pytest

from leaderlease.errors import ConfigError
from leaderlease.node.engine.core.client_session import SPEC
from leaderlease.paxos.lease import LOCK_DELAY_MAX_MS, Holder
from leaderlease.paxos.messages import Prepare
from leaderlease.wire import session as wire
from leaderlease.wire.spec import IDENTITIES_MAX, NO_FAILBACK, check_spec
from support.nodes import NAME, Cluster, declare, holding, of_kind
from support.refusals import refused

ALICE = Holder("alice", "", "a" * 32)
BEFORE = bytes.fromhex("97cd03e81991a5616c696365a650617573656491a762696c6c696e6791a57569642d31aa6b756265726e65746573")
"""A declaration in the old format, which has no deadline, period or preference."""


def test_lease_declaration_in_old_format_is_decoded_with_default_values() -> None:
    """The defaults of the missing fields match the behavior of the version that wrote the declaration."""
    found = msgspec.msgpack.decode(BEFORE, type=wire.Spec)
    assert found == wire.Spec(1_000, 25, ("alice",), "Paused", ("billing",), ("uid-1",), "kubernetes")
    later = (found.renew_deadline_ms, found.retry_period_ms, found.preference, found.no_failback_ms)
    assert later == (0, 0, "None", 0)


def test_declaration_encoding_keeps_positions_of_existing_fields() -> None:
    """New fields are appended, so stored declarations keep their meaning."""
    spec = wire.Spec(1_000, 25, ("alice",), "Paused", ("billing",), ("uid-1",), "kubernetes", 600, 150, "Ordinal", 5)
    written = msgspec.msgpack.encode(spec)
    assert written[1 : len(BEFORE)] == BEFORE[1:]
    assert written == b"\x9f" + BEFORE[1:] + bytes.fromhex("cd0258cc96a74f7264696e616c05a0c200a0")


def test_undecodable_declaration_pauses_lease_until_it_is_redeclared() -> None:
    """A declaration from an incompatible version must not prevent the node from starting."""
    cluster = Cluster()
    done: list[str] = []
    cluster[1].sessions.declarations.write(
        SPEC + NAME, msgspec.msgpack.encode(["of another age"]), lambda term, code, text: done.append(code)
    )
    cluster.run(100)
    assert done == [""]
    for member in (1, 2, 3):
        cluster.crash(member)
        cluster.restart(member)
    cluster.run(1_000)
    alice = cluster[1].client("alice")
    alice.acquire(ALICE, duration_ms=1_000)
    cluster.run(100)
    refused(alice.got(wire.Failed)[0], "refused", (NAME, "Paused"))
    cluster[2].sessions.declarations.declare(NAME, wire.Spec(1_000), lambda term, code, text: done.append(code))
    cluster.run(100)
    assert done == ["", ""]
    alice.acquire(ALICE, duration_ms=1_000)
    cluster.run(100)
    assert alice.got(wire.Granted)[0].term == 1


@pytest.mark.parametrize(
    ("spec", "what"),
    [
        (wire.Spec(3_000, renew_deadline_ms=3_000), ("renew_deadline", "3s", "50ms")),
        (wire.Spec(3_000, renew_deadline_ms=49), ("renew_deadline", "49", "50")),
        (wire.Spec(3_000, renew_deadline_ms=-1), ("renew_deadline", "-1")),
        (wire.Spec(3_000, retry_period_ms=9), ("retry_period", "9", "10")),
        (wire.Spec(3_000, retry_period_ms=2_500), ("retry_period", "2.5s", "duration", "3s")),
        (
            wire.Spec(3_000, 0, renew_deadline_ms=600, retry_period_ms=500),
            ("retry_period", "500", "renew_deadline", "600"),
        ),
        (wire.Spec(3_000, identities=("",)), "identities:"),
        (wire.Spec(None, renew_deadline_ms=600), ("renew_deadline", "600")),
        (wire.Spec(3_000, preference="Random"), ("preference", "'Random'", "None, Priority, Ordinal, Newest")),
        (wire.Spec(3_000, no_failback_ms=1), ("no_failback", "1")),
        (wire.Spec(3_000, preference="Ordinal", no_failback_ms=-1), ("no_failback", "-1", "from 0 to 87600h")),
    ],
)
def test_invalid_lease_declaration_is_rejected_with_field_name(spec: wire.Spec, what: str | tuple[str, ...]) -> None:
    """The error also states the invalid value and the allowed values."""
    with pytest.raises(ConfigError) as caught:
        check_spec(spec)
    refused(caught.value, "invalid", what)


@pytest.mark.parametrize(
    "spec",
    [
        wire.Spec(3_000, renew_deadline_ms=2_000, retry_period_ms=500),
        wire.Spec(100, renew_deadline_ms=66, retry_period_ms=16),
        wire.Spec(3_000, retry_period_ms=10),
        wire.Spec(3_000, retry_period_ms=2_499),
        wire.Spec(3_000, renew_deadline_ms=50),
        wire.Spec(3_000, LOCK_DELAY_MAX_MS, tuple(f"pod-{number}" for number in range(IDENTITIES_MAX))),
        wire.Spec(None, preference="Priority"),
        wire.Spec(3_000, preference="Priority", no_failback_ms=NO_FAILBACK.most_ms),
    ],
)
def test_valid_lease_declaration_is_accepted(spec: wire.Spec) -> None:
    """Nodes must accept every value that the LeaderLease schema allows."""
    check_spec(spec)


def test_grant_includes_declared_renew_deadline_and_retry_period() -> None:
    """A client does not know the declared settings until it is granted the lease."""
    cluster = Cluster()
    cluster[1].sessions.declarations.declare(
        NAME, wire.Spec(3_000, renew_deadline_ms=2_000, retry_period_ms=500), lambda *end: None
    )
    cluster.run(100)
    client = cluster[2].client()
    client.acquire(ALICE, duration_ms=0)
    cluster.run(100)
    (granted,) = client.got(wire.Granted)
    assert (granted.duration_ms, granted.renew_deadline_ms, granted.retry_period_ms) == (3_000, 2_000, 500)


@pytest.mark.parametrize(
    ("sent", "stored"),
    [
        (Holder("host-1\n", "uid-1\n", "b" * 32), Holder("host-1", "uid-1", "b" * 32)),
        (Holder("a\nb", "\x9b1m", "b" * 32), Holder("a\\nb", "\\x9b1m", "b" * 32)),
    ],
    ids=["line end", "control characters"],
)
def test_identity_from_an_unchecked_client_is_stored_without_control_characters(sent: Holder, stored: Holder) -> None:
    cluster = Cluster()
    client = cluster[1].client()
    client.acquire(sent)
    cluster.run(100)
    assert client.got(wire.Granted)
    assert cluster[2].register().value.holder == stored


@pytest.mark.parametrize(("identity", "is_admitted"), [("host-1\n", True), ("host-1", True), ("host-2\n", False)])
def test_allowed_identity_still_matches_if_it_was_declared_with_a_trailing_newline(
    identity: str, is_admitted: bool
) -> None:
    cluster = Cluster()
    client = cluster[1].client()
    client.tell(wire.DeclareRequest(99, NAME, wire.Spec(3_000, identities=("host-1\n",))))
    cluster.run(100)
    assert client.got(wire.Done)
    client.acquire(Holder(identity, "", "b" * 32))
    cluster.run(100)
    assert bool(client.got(wire.Granted)) == is_admitted
    assert ["\n" in failed.text for failed in client.got(wire.Failed)] == ([] if is_admitted else [False])


def test_trailing_newline_is_stripped_from_successor_in_step_down_request() -> None:
    cluster = Cluster()
    holder = holding(cluster, who=ALICE)
    cluster[2].client().tell(wire.StepDownRequest(1, NAME, "host-1\n"))
    cluster.run(100)
    assert [asked.successor for asked in holder.got(wire.StepDownRequested)] == ["host-1"]


def test_holder_keeps_its_lease_if_the_lease_is_paused_while_it_reconnects() -> None:
    """The holder sends its nonce but no term, as a restarted sidecar does (S4)."""
    cluster = Cluster()
    holding(cluster, who=ALICE).cut()
    cluster.holds = of_kind(Prepare, source="2")
    resuming = cluster[2].client()
    resuming.acquire(ALICE)
    cluster.run()
    declare(cluster, wire.Spec(60_000, mode="Paused"))
    cluster.let_through()
    cluster.run()
    assert [grant.term for grant in resuming.got(wire.Granted)] == [1]
