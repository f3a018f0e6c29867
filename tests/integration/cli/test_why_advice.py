"""Following the advice of ``why`` harms no lease that works, with and without ``--auto-declare``."""

import contextlib
import shlex
import subprocess
import sys
from collections.abc import Iterator
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from integration.cli.test_why import why
from leaderlease import LeaseRefused, blocking
from support.commands import Cli
from support.processes import Quorum
from support.waiting import PATIENCE_S

STEPS_MAX = 3
"""How many commands one chain of advice may have."""


class Reader(NamedTuple):
    cli: Cli
    client: blocking.Client
    is_automatic: bool

    def provide(self, name: str) -> None:
        """Make a single lease usable, without a declaration if the nodes need none."""
        if not self.is_automatic:
            self.client.declare(name, duration="10m")

    def follow(self, name: str) -> list[str]:
        """Run each recommended command, also that of the lease to which one leads. Return the reasons on the way."""
        reasons = []
        for _ in range(STEPS_MAX):
            answer = why(self.cli, name, self.client.endpoint)
            reasons.append(answer["reason"])
            match words := shlex.split(answer["command"]):
                case ["leaderlease", "why", other, *_] if other != name:
                    name = other
                case ["leaderlease", "declare", *_]:
                    assert self.cli(*words[1:]).code == 0
                case ["leaderlease", "run", *_]:
                    subprocess.run([sys.executable, "-m", *words], check=True, timeout=PATIENCE_S)
                    break
                case _:
                    assert words[1:2] in ([], ["why"], ["get"], ["status"]), "only these change nothing"
                    break
        return reasons

    def check_handover(self, lease: blocking.Lease) -> None:
        """Check that the holder still holds the lease, and that a successor gets it afterwards."""
        assert lease.renew()
        lease.release()
        assert self.client.acquire(lease.name, "alice", timeout=PATIENCE_S).term > lease.term


@pytest.fixture(scope="module", params=[True, False], ids=["auto-declare", "strict"])
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, bool]]:
    with Quorum(tmp_path_factory.mktemp("advice"), 1, auto_declare=request.param) as quorum:
        yield quorum.endpoints[0], request.param


@pytest.fixture
def reader(cli: Cli, nodes: tuple[str, bool]) -> Iterator[Reader]:
    endpoint, is_automatic = nodes
    with blocking.connect(endpoint, timeout=PATIENCE_S) as client:
        yield Reader(cli, client, is_automatic)


def test_key_of_a_held_lease_leads_to_that_lease(reader: Reader) -> None:
    reader.provide("held/billing")
    lease = reader.client.acquire("held/billing", "alice", duration="10m")
    with pytest.raises(LeaseRefused, match="single lease"):
        reader.client.acquire("held/billing/0", "bob")
    assert reader.follow("held/billing/0") == ["SetMismatch", "Held"]
    reader.check_handover(lease)


def test_key_of_a_lock_between_two_uses_leads_to_that_lock(reader: Reader) -> None:
    reader.provide("idle/migration")
    reader.client.acquire("idle/migration", "alice").release()
    assert reader.follow("idle/migration/0") == ["SetMismatch", "NoCandidate"]
    reader.check_handover(reader.client.acquire("idle/migration", "alice", duration="10m"))


def test_withdrawn_set_with_a_held_key_is_declared_as_a_set_again(reader: Reader) -> None:
    reader.client.declare("withdrawn/accounts", keys=True, duration="10m")
    lease = reader.client.acquire("withdrawn/accounts/7", "alice")
    reader.client.withdraw("withdrawn/accounts")
    assert reader.follow("withdrawn/accounts") == ["NotDeclared", "Healthy"]
    reader.check_handover(lease)


def test_key_below_an_unused_name_gets_its_set(reader: Reader) -> None:
    assert reader.follow("unused/tenants/7") == ["NotDeclared", "Free"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rules", "asked", "reasons"),
    [
        ({"identities": ["alice"]}, "", ["Held", "Held"]),
        ({"identities": ["alice"], "duration": "never"}, "", ["Held"]),
        ({"identities": ["alice"], "keys": True}, "/a", ["Held", "Held"]),
        ({"keys": True}, "/b", ["Free"]),
        ({"shards": 2}, "/1", ["NoCandidate"]),
        ({"shards": 2}, "/2", ["SetMismatch", "NoCandidate"]),
        ({}, "x", ["*", "Held"]),
    ],
    ids=["identity", "permanent", "identity of a key", "other key", "other shard", "no such shard", "misspelt"],
)
def test_advice_beside_a_holder_keeps_its_rules(
    reader: Reader, request: pytest.FixtureRequest, rules: dict[str, object], asked: str, reasons: list[str]
) -> None:
    name = f"rules-{request.node.callspec.indices['rules']}/billing"
    held = name + ("/a" if "keys" in rules else "/0" if "shards" in rules else "")
    reader.client.declare(name, **{"duration": "10m", **rules})
    before = reader.client.declaration(name).spec
    lease = reader.client.acquire(held, "alice")
    with contextlib.suppress(LeaseRefused):
        reader.client.try_acquire(held, "bob")
    misspelt = "NoCandidate" if reader.is_automatic else "NotDeclared"
    assert reader.follow(name + asked) == [one.replace("*", misspelt) for one in reasons]
    after = reader.client.declaration(name).spec
    assert replace(after, identities=before.identities) == before
    reader.check_handover(lease)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["Paused", "ObserveOnly"])
def test_advice_for_a_free_key_of_a_paused_set_keeps_the_held_one(reader: Reader, mode: str) -> None:
    name = f"{mode.lower()}/locks"
    reader.client.declare(name, keys=True, duration="10m")
    lease = reader.client.acquire(f"{name}/a", "alice")
    reader.client.declare(name, keys=True, duration="10m", mode=mode)
    assert reader.follow(f"{name}/b") == [mode, "Free"]
    reader.check_handover(lease)
