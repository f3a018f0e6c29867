"""The first configuration, and the value that holds it; who votes is ``rules/test_r8.py``."""

import msgspec
import pytest

from leaderlease.errors import ConfigError
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Value
from leaderlease.paxos.membership import (
    MEMBERS_MAX,
    Configuration,
    Member,
    configuration_value,
    encode_configuration,
    first_configuration,
    read_configuration,
    read_encoded,
)
from support.refusals import raises

ONE, TWO = ("node-1", "h:1"), ("node-2", "h:2")


def test_everybody_computes_the_same_first_configuration() -> None:
    """Epoch 1, members sorted by uuid, whatever the order in which they are named."""
    found = first_configuration("c", {"b": TWO, "a": ONE})
    assert found == first_configuration("c", {"a": ONE, "b": TWO})
    assert found == Configuration("c", 1, (Member("a", *ONE), Member("b", *TWO)))


@pytest.mark.parametrize("count", [0, MEMBERS_MAX + 1])
def test_no_member_or_too_many_are_refused(count: int) -> None:
    """The bound has a name."""
    with pytest.raises(ConfigError) as caught:
        first_configuration("c", {f"{number:02}": ONE for number in range(count)})
    assert str(caught.value) == f"members: the number of members must be from 1 to 15, got {count}"


def test_as_many_members_as_are_allowed_are_allowed() -> None:
    """Both bounds belong to it."""
    for count in (1, MEMBERS_MAX):
        assert len(first_configuration("c", {f"{number:02}": ONE for number in range(count)}).members) == count


def test_the_first_value_of_the_member_register_is_the_same_at_every_member() -> None:
    """R8: nobody proposed it: its ballot is below all that a life of a member can use, and it does not end."""
    configuration = first_configuration("c", {"b": TWO, "a": ONE})
    ballot, value = configuration_value(configuration)
    assert ballot == Ballot(1, "a", 0)
    assert value == Value(1, None, None, 0, 0, value.body)
    assert read_configuration(value) == configuration
    assert configuration_value(first_configuration("c", {"a": ONE, "b": TWO})) == (ballot, value)


def test_members_are_found_by_uuid_and_by_name() -> None:
    """A stranger is nobody, and so is a member of the epoch before."""
    second = first_configuration("c", {"a": ONE}).next([Member("b", *TWO)])
    assert second == Configuration("c", 2, (Member("b", *TWO),), (Member("a", *ONE),))
    assert second.member("b") == second.named("node-2") == second.named("b") == Member("b", *TWO)
    assert second.member("a") is None


def test_the_bytes_of_a_configuration_are_those_of_earlier_versions_unless_it_has_a_floor() -> None:
    """R8: both compare them in each hello, and the member register holds them."""
    first = first_configuration("c", {"a": ONE})
    assert msgspec.msgpack.decode(encode_configuration(first)) == ["c", 1, [["a", *ONE]], []]
    raised = msgspec.structs.replace(first, floor=7)
    assert read_encoded(encode_configuration(raised)) == raised


@pytest.mark.parametrize("members", [[], [Member("a", "x", "h:1"), Member("b", "x", "h:2")]])
def test_a_next_configuration_has_members_each_of_its_own_name(members: list[Member]) -> None:
    """None would decide nothing, and by a name people could mean either."""
    with raises(ConfigError, "members"):
        first_configuration("c", {"a": ONE}).next(members)


def test_the_terms_of_a_new_era_start_above_those_of_earlier_eras() -> None:
    configuration = first_configuration("cluster", {"1": ("node-1", "")}, era=3)
    assert (configuration.era, configuration.floor) == (3, 3 << 40)
