"""Tests for cluster configurations and their encoding. Voting rights are tested in ``rules/test_r8.py``."""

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


def test_first_configuration_is_independent_of_member_order() -> None:
    """The configuration has epoch 1, and its members are sorted by UUID."""
    found = first_configuration("c", {"b": TWO, "a": ONE})
    assert found == first_configuration("c", {"a": ONE, "b": TWO})
    assert found == Configuration("c", 1, (Member("a", *ONE), Member("b", *TWO)))


@pytest.mark.parametrize("count", [0, MEMBERS_MAX + 1])
def test_configuration_with_zero_or_too_many_members_is_rejected(count: int) -> None:
    with pytest.raises(ConfigError) as caught:
        first_configuration("c", {f"{number:02}": ONE for number in range(count)})
    assert str(caught.value) == f"members: the number of members must be from 1 to 15, got {count}"


def test_minimum_and_maximum_member_counts_are_accepted() -> None:
    for count in (1, MEMBERS_MAX):
        assert len(first_configuration("c", {f"{number:02}": ONE for number in range(count)}).members) == count


def test_initial_membership_value_is_identical_on_every_member() -> None:
    """Each member computes the initial membership value locally instead of proposing it.

    The value never expires, and its ballot is lower than any proposer's ballot (R8).
    """
    configuration = first_configuration("c", {"b": TWO, "a": ONE})
    ballot, value = configuration_value(configuration)
    assert ballot == Ballot(1, "a", 0)
    assert value == Value(1, None, None, 0, 0, value.body)
    assert read_configuration(value) == configuration
    assert configuration_value(first_configuration("c", {"a": ONE, "b": TWO})) == (ballot, value)


def test_members_are_found_by_uuid_and_by_name() -> None:
    """The lookup does not return members of the previous epoch."""
    second = first_configuration("c", {"a": ONE}).next([Member("b", *TWO)])
    assert second == Configuration("c", 2, (Member("b", *TWO),), (Member("a", *ONE),))
    assert second.member("b") == second.named("node-2") == second.named("b") == Member("b", *TWO)
    assert second.member("a") is None


def test_configuration_keeps_its_old_encoding_if_no_minimum_term_is_set() -> None:
    """Peers compare the encoded configuration during each handshake and store it in the membership register (R8)."""
    first = first_configuration("c", {"a": ONE})
    assert msgspec.msgpack.decode(encode_configuration(first)) == ["c", 1, [["a", *ONE]], []]
    raised = msgspec.structs.replace(first, floor=7)
    assert read_encoded(encode_configuration(raised)) == raised


@pytest.mark.parametrize("members", [[], [Member("a", "x", "h:1"), Member("b", "x", "h:2")]])
def test_next_configuration_rejects_empty_member_list_and_duplicate_names(members: list[Member]) -> None:
    with raises(ConfigError, "members"):
        first_configuration("c", {"a": ONE}).next(members)


def test_recreated_quorum_starts_its_terms_above_all_earlier_terms() -> None:
    configuration = first_configuration("cluster", {"1": ("node-1", "")}, era=3)
    assert (configuration.era, configuration.floor) == (3, 3 << 40)
