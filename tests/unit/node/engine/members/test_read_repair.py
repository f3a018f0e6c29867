"""Tests for read repair of lease declarations and token verification keys (R5, H21).

A restarted node rejects Accept messages below its ballot ceiling, so it has to read these values from a majority.
"""

import json
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.node.engine.members.read_repair import READ_AFTER_MS, READS_MAX, ReadRepair
from leaderlease.node.engine.requests.auth import KEYS_KEY, encode_keys
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.messages import Accept, Peek
from leaderlease.wire.session import Failed, Granted, Spec
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, declare, of_kind
from support.traffic import Traffic, deliver_held

PUBLIC = json.loads(ECAlgorithm.to_jwk(ec.generate_private_key(ec.SECP256R1()).public_key()))
JWKS = json.dumps({"keys": [{**PUBLIC, "kid": "k1"}]}).encode()
OLD, NEW = Spec(60_000), Spec(60_000, identities=("alice",))


def test_restarted_node_enforces_lease_declaration_made_while_it_was_down() -> None:
    """A restarted node may have promised a higher ballot, so it rejects a peer's value and reads from a majority."""
    cluster = Cluster()
    declare(cluster, OLD)
    cluster.crash(3)
    declare(cluster, NEW)
    cluster.restart(3)
    promised = cluster[3].register("s/" + NAME).promised
    cluster.run(1_000)
    assert cluster[3].sessions.declarations.declared == {NAME: NEW}
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(1_000)
    assert [answer.code for answer in bob.got(Failed)] == ["refused"]
    assert not bob.got(Granted)
    register = cluster[3].register("s/" + NAME)
    assert (register.promised, register.value) == (promised, cluster[1].register("s/" + NAME).value)


def _bring(cluster: Cluster, issuer: str) -> None:
    ends: list[str] = []
    body = encode_keys(issuer, "leaderlease", JWKS)
    cluster[1].sessions.declarations.write(KEYS_KEY, body, lambda term, code, text: ends.append(code))
    cluster.run(100)
    assert ends == [""]


def test_restarted_node_loads_token_verification_keys_published_while_it_was_down() -> None:
    """Token verification keys are repaired by a quorum read, in the same way as lease declarations (R5)."""
    cluster = Cluster()
    _bring(cluster, "the old issuer")
    cluster.crash(3)
    _bring(cluster, "the new issuer")
    cluster.restart(3)
    authenticator = cluster[3].authenticator
    for issuer in ("the old issuer", "the new issuer"):
        assert authenticator._keys is not None
        assert authenticator._keys.issuer == issuer
        cluster.run(1_000)
    assert cluster[3].register(KEYS_KEY).accepted == cluster[1].register(KEYS_KEY).accepted


def test_value_fetched_by_read_repair_takes_effect_before_it_is_stored() -> None:
    """The acceptor does not store the value while another write to the register is pending."""
    cluster = Cluster()
    declare(cluster, OLD)
    _bring(cluster, "the old issuer")
    cluster.crash(3)
    declare(cluster, NEW)
    _bring(cluster, "the new issuer")
    cluster.restart(3)
    cluster[3].driver.repair = lambda missed: None
    cluster.run(1_000)
    assert cluster[3].register(KEYS_KEY).accepted != cluster[1].register(KEYS_KEY).accepted
    assert cluster[3].sessions.declarations.declared == {NAME: NEW}
    assert cluster[3].authenticator._keys.issuer == "the new issuer"


def test_stale_read_does_not_restore_replaced_token_verification_keys() -> None:
    """A removed key must never authenticate a client again, even if a read was in flight during its removal (H21)."""
    cluster = Cluster()
    _bring(cluster, "the old issuer")
    register = cluster[3].register(KEYS_KEY)
    assert register.value is not None
    ballot, value = register.accepted, register.value
    authenticator = cluster[3].authenticator
    _bring(cluster, "the new issuer")
    cluster[3].engine.on_missed_value(KEYS_KEY, ballot, value)
    assert authenticator._keys is not None
    assert authenticator._keys.issuer == "the new issuer"


def test_restarted_node_fetches_a_lease_declaration_that_it_rejected_earlier() -> None:
    """The restarted node rejects the Accept because it may have promised a higher ballot before the restart.

    Once read repair has fetched the new lease declaration, the node rejects a candidate that is no longer allowed.
    """
    cluster = Cluster()
    declare(cluster, OLD)
    cluster[2].client("alice").acquire(ALICE, duration_ms=60_000)
    cluster.run(100)
    cluster.restart(3)
    cluster.run(1_000)
    bob = cluster[3].client("bob")
    bob.acquire(BOB)
    cluster.run(10)
    cluster[1].driver.proposer.counter = 5
    declare(cluster, NEW)
    assert cluster[3].sessions.declarations.declared == {NAME: OLD}
    cluster.run(1_000)
    assert cluster[3].sessions.declarations.declared == {NAME: NEW}
    assert [answer.code for answer in bob.got(Failed)] == ["refused"]


def test_read_repair_stops_retrying_if_the_value_was_never_chosen() -> None:
    cluster = Cluster()
    cluster.restart(3)
    asked: list[str] = []

    def listen(source: str, target: str, message: Any) -> bool:
        if isinstance(message, Peek) and source == "3" and target == "1":
            asked.append(message.key)
        return False

    cluster.holds = listen
    cluster[3].driver.acceptor.registers.clear()
    value = Value(1, None, None, 0, 0, b"x")
    for key in ("s/" + NAME, KEY):
        cluster[3].driver.acceptor._register(key).promised = Ballot(90, "3", 1)
        cluster[3].driver.on_message("1", Accept(1, key, Ballot(7, "1", 1), value))
    cluster.run(READ_AFTER_MS << (READS_MAX + 2))
    assert asked == ["s/" + NAME, KEY] * READS_MAX


def test_read_repair_retries_if_only_a_minority_responds() -> None:
    """At first, only one of four peers responds. The node must not keep enforcing the old lease declaration."""
    cluster = Cluster(5)
    declare(cluster, OLD)
    cluster.crash(5)
    declare(cluster, NEW)
    cluster.restart(5)
    cluster.loses = lambda source, target, message: isinstance(message, Peek) and target != "1"
    cluster.run(READ_AFTER_MS + READ_MAX_MS)
    sent = Traffic(cluster, of_kind(Peek, target="1"))
    cluster.run(8 * READ_AFTER_MS)
    assert cluster[5].sessions.declarations.declared == {NAME: NEW}
    assert sent.times_ms == [2 * READ_AFTER_MS]


def test_read_repair_retries_until_it_finds_the_newest_value() -> None:
    """The new value is chosen after the first read. A delayed Accept for the old value must not stop the retries."""
    cluster = Cluster()
    declare(cluster, OLD)
    old = cluster[1].register("s/" + NAME)
    assert old.value is not None
    late = Accept(1, "s/" + NAME, old.accepted, old.value)
    cluster.restart(3)
    cluster.holds = of_kind(Accept, target="2")
    cluster[1].sessions.declarations.declare(NAME, NEW, lambda *end: None, after=1)
    cluster.run()
    cluster[3].driver.on_message("1", late)
    cluster.loses = of_kind(Accept, target="3")
    cluster.run(READ_AFTER_MS)
    assert cluster[3].sessions.declarations.declared == {NAME: OLD}
    cluster.let_through()
    cluster.run(2 * READ_AFTER_MS)
    assert cluster[3].sessions.declarations.declared == {NAME: NEW}


def test_read_repair_gives_priority_to_permanent_locks_when_reads_are_queued(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("leaderlease.node.engine.members.read_repair.READING_MAX", 1)
    cluster = Cluster()
    repair = ReadRepair(cluster[3].driver, cluster[3].sessions.reads)

    def reject(key: str, duration_ms: int | None) -> None:
        repair.on_missed(Accept(1, key, Ballot(7, "1", 1), Value(1, ALICE, duration_ms)))

    reject("l/earlier", None)
    # Its second read becomes due just after the first reads of the others.
    cluster.run(2 * READ_AFTER_MS - 1)
    repair.begin()
    for key, duration_ms in (("l/a", 1_000), ("l/b", 1_000), ("l/lock", None), ("l/c", 1_000)):
        reject(key, duration_ms)
    cluster.holds = of_kind(Peek)
    cluster.run(READ_AFTER_MS + 1)
    for key in ("l/a", "l/lock", "l/b", "l/c"):
        assert {peek.key for _, _, peek in cluster.held} == {key}
        deliver_held(cluster)
