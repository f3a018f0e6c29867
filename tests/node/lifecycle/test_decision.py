"""``decide`` for each row of F1, and the rules that no sequence of the exploration reaches."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease.errors import ConfigError, QuorumUnavailable, WrongDirectory
from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.decision import Decision, Exit, Found, Join, Resume, SetAside, Stop, Wait, decide
from leaderlease.node.lifecycle.evidence import addresses_to_dial, hear, proof_against
from leaderlease.node.lifecycle.facts import Answer, Disk, Facts, Memory
from leaderlease.node.lifecycle.report import standing_of
from leaderlease.parsing.eras import cluster_of
from leaderlease.paxos.membership import Configuration, Member, first_configuration
from leaderlease.storage.base import Boot
from leaderlease.wire.standing import STOPPED, VOTING, WAITING, Permit, Standing, Start

CLUSTER = "f840c71a-f244-42b5-9ac0-461d9bdf7afc"
OTHER = "6f1c1a52-6a3c-4b0f-8a0b-2f0c7d9e1a11"
PEERS = tuple((name, f"{name}:7401") for name in "abc")
GRANT_S = 10.0


def members(*identities: str, era: int = 0, cluster: str = CLUSTER) -> Configuration:
    """The first letter of an identity is the name of its node."""
    return first_configuration(cluster_of(cluster, era), {one: (one[0], f"{one[0]}:7401") for one in identities}, era)


ERA_0 = members("a1", "b1", "c1")
BLANK, OLD = Disk(member="a2"), Disk(member="a1", configuration=ERA_0, boot=Boot(2, "now", ("before",)))
DAMAGED = Disk(is_damaged=True)


def node(disk: Disk = BLANK, *, mark: int = -1, **settings: Any) -> Facts:
    """Return the facts of node a at its start."""
    usual = {"name": "a", "data": Path("data"), "peers": PEERS, "cluster": CLUSTER, "longest_grant_s": GRANT_S}
    return Facts(settings=NodeConfig(**(usual | settings)), disk=disk, memory=Memory(mark=mark))


def founder(member: str, era: int = 0, **fields: Any) -> Standing:
    """Return the standing of a blank founder that is ready."""
    standing = Standing(member[0], f"{member[0]}:7401", member, WAITING, CLUSTER, era=era, founders=("a", "b", "c"))
    return replace(standing, **({"is_ready": True} | fields))


def voter(member: str, configuration: Configuration = ERA_0, **fields: Any) -> Standing:
    held = {"state": VOTING, "configuration": configuration, "has_data": True, "mark": configuration.era}
    return founder(member, **(held | {"is_ready": False} | fields))


def after(facts: Facts, *peers: Standing, waited_s: float = GRANT_S) -> Facts:
    """Return the facts after these answers, and then some time. All others are silent."""
    answers = {address: Answer(address, None, "timed out") for _, address in facts.settings.peers[1:]}
    facts = replace(facts, answers=tuple((answers | {one.address: Answer(one.address, one) for one in peers}).values()))
    for peer in peers:
        facts = hear(facts, peer)
    return replace(facts, waited_s=facts.waited_s + waited_s)


def decision(facts: Facts, *peers: Standing, waited_s: float = GRANT_S) -> Decision:
    return decide(after(facts, *peers, waited_s=waited_s))


def waits(result: Decision, words: str) -> Wait:
    assert isinstance(result, Wait)
    assert words in result.reason
    return result


# --- the rows of F1 --------------------------------------------------------------------------------------------------


def test_a_blank_node_that_a_founded_cluster_lists_copies_from_a_member() -> None:
    founded = members("a2", "b2", "c2")
    assert decision(node(), voter("b2", founded)) == Found(founded, ("b:7401",), is_copy=True)
    later = founded.next(founded.members)
    assert decision(node(), voter("b2", founded), voter("c2", later)) == Join(later)


def test_a_founder_waits_for_one_that_is_silent_or_not_ready() -> None:
    facts = node(OLD, bootstrap=True, era=1)
    waits(decision(facts, founder("b2", 1)), "c (c:7401): timed out")
    waits(decision(facts, founder("b2", 1), founder("c2", 1, is_ready=False)), "c (c:7401): it is not ready")
    waits(decision(facts, founder("b2", 1), founder("c2", 1), waited_s=GRANT_S - 1), "begins after 10s")


def test_a_founder_sets_its_data_aside_when_all_are_ready() -> None:
    result = decision(node(OLD, bootstrap=True, era=1), founder("b2", 1), founder("c1", 1, has_data=True))
    assert result == SetAside("before-era-1", result.reason, carries=True)


def test_ready_and_blank_founders_found() -> None:
    facts, b = node(bootstrap=True, era=1, mark=0), founder("b2", 1)
    assert decision(facts, b, founder("c2", 1)) == Found(members("a2", "b2", "c2", era=1), ("b:7401", "c:7401"))
    waits(decision(facts, b, founder("c1", 1, has_data=True)), "set their data aside")


def test_founders_under_an_operator_need_the_permit_for_their_era_and_disks() -> None:
    facts = after(node(bootstrap=True, await_permit=True), founder("b2"), founder("c2"))
    for permit in (None, Permit(1, ("a2", "b2", "c2")), Permit(0, ("a2", "b2", "c1"))):
        waits(decide(replace(facts, permit=permit)), "permit")
    assert isinstance(decide(replace(facts, permit=Permit(0, ("a2", "b2", "c2")))), Found)


def test_a_member_resumes_after_one_try_unless_it_asks_for_a_later_era() -> None:
    waits(decide(node(OLD)), "tries each member once")
    assert decision(node(OLD, bootstrap=True), waited_s=0) == Resume()
    assert waits(decision(node(OLD, era=1)), "without --era").needs_person


def test_a_disk_with_a_proof_against_it_is_set_aside_with_join_when_a_majority_works() -> None:
    later = members("b2", "c2", "d2", era=1)
    result = decision(node(OLD, join=True), voter("b2", later), voter("c2", later))
    assert result == SetAside("before-era-1", result.reason)


def test_any_other_disk_with_a_proof_against_it_is_kept() -> None:
    later = members("b2", "c2", "d2", era=1)
    assert isinstance(decision(node(OLD, join=True), voter("b2", later)), Stop)
    assert isinstance(decision(node(OLD), voter("b2", later), voter("c2", later)), Stop)


def test_a_blank_node_with_join_learns_from_the_latest_member() -> None:
    later = ERA_0.next(ERA_0.members)
    assert decision(node(join=True), voter("b1"), voter("c1", later)) == Join(later)
    waits(decision(node(join=True, era=1), voter("b1")), "the cluster is in era 0")


def test_any_other_blank_node_waits() -> None:
    assert waits(decision(node(join=True)), "a running member must be reachable").is_timed
    assert waits(decision(node(bootstrap=True, mark=0), founder("b2"), founder("c2")), "disks lost").needs_person


# --- the exits that earlier releases have promised -------------------------------------------------------------------


def test_a_blank_node_without_join_exits_when_a_majority_in_its_peers_works() -> None:
    assert decision(node(bootstrap=True), voter("b1"), voter("c1")).error is WrongDirectory
    waits(decision(node(bootstrap=True), voter("b1")), "needs --join")
    waits(decision(node(bootstrap=True, peers=PEERS[:1]), voter("b1"), voter("c1")), "start it with --join")


def test_a_single_blank_node_without_bootstrap_or_join_exits() -> None:
    assert decision(node(peers=PEERS[:1])).error is QuorumUnavailable


def test_a_blank_node_exits_when_its_peers_belong_to_another_cluster() -> None:
    stranger = voter("b1", members("b1", cluster=OTHER, era=3), origin=OTHER)
    assert decision(node(join=True), stranger).error is ConfigError
    assert decision(node(OLD), stranger) == Resume()


def test_only_the_first_start_of_a_cluster_gives_up_waiting() -> None:
    assert waits(decision(node(bootstrap=True)), "missing").is_timed
    assert not waits(decision(node(bootstrap=True, era=1)), "missing").is_timed
    assert not waits(decision(node(bootstrap=True), founder("b2", listed=0)), "--known-clusters").is_timed
    assert not waits(decision(node(join=True, era=1), founder("b2", 1)), "missing").is_timed


# --- founders --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"founders": ("a", "c")}, "its --peers differ"),
        ({"era": 2}, "its --era is 2"),
        ({"origin": OTHER}, "its --cluster or --era differs"),
        ({"listed": 1}, "its --known-clusters"),
        ({"is_inferred": True, "origin": ""}, "does not know --era"),
        ({"is_inferred": True, "origin": CLUSTER}, "its --cluster or --era differs"),
    ],
)
def test_a_founder_with_other_settings_is_not_ready(fields: dict[str, Any], words: str) -> None:
    waits(decision(node(bootstrap=True, era=1), founder("b2", 1), replace(founder("c2", 1), **fields)), words)


def test_a_blank_node_with_a_mark_is_not_ready_for_that_era() -> None:
    assert not standing_of(after(node(mark=0))).is_ready
    assert standing_of(after(node(mark=0, era=1))).is_ready


def test_an_old_machine_with_the_name_of_a_founder_is_not_that_founder() -> None:
    facts = after(node(bootstrap=True, era=1), founder("b2", 1), founder("c2", 1))
    assert hear(facts, voter("b1")).veto == ""
    assert hear(facts, voter("b2", address="alias:7401")).veto == ""
    waits(decide(hear(facts, voter("b1", address="old:7401"))), "b at old:7401 was voting")


def test_the_wait_counts_from_the_arrival_of_a_hello() -> None:
    facts = hear(node(bootstrap=True, era=1), voter("b1"), at_s=3.0)
    others = founder("b2", 1), founder("c2", 1)
    waits(decision(facts, *others, waited_s=GRANT_S + 2), "begins after")
    assert isinstance(decision(facts, *others, waited_s=GRANT_S + 3), Found)


@pytest.mark.parametrize("state", [VOTING, STOPPED])
def test_a_blank_node_without_cluster_is_no_founder_after_it_has_heard_a_member(state: str) -> None:
    facts = node(cluster="")
    assert standing_of(after(facts, founder("b2"))).is_ready
    facts = after(after(facts, voter("d1", members("d1", "e1"), state=state)))
    assert not standing_of(facts).is_ready
    assert not waits(decide(facts), "missing").is_timed
    assert facts.memory == Memory()


def test_a_founder_dials_its_former_members_and_those_that_others_name() -> None:
    facts = replace(node(peers=PEERS[:1]), memory=Memory(addresses=("a:7401", "b:7401")))
    assert addresses_to_dial(facts, [voter("d1", members("e1"))]) == {"b:7401", "d:7401", "e:7401"}


def test_the_first_era_adopts_nothing_from_a_leftover_copy() -> None:
    result = decision(node(replace(BLANK, has_registers=True), bootstrap=True), founder("b2"), founder("c2"))
    assert result == SetAside("before-era-0", result.reason, carries=False)


# --- disks -----------------------------------------------------------------------------------------------------------


def test_a_learner_keeps_only_a_copy_of_the_same_cluster() -> None:
    facts = node(replace(BLANK, has_registers=True), join=True)
    assert isinstance(decision(facts, voter("b1")), SetAside)
    assert decision(replace(facts, memory=Memory(copied=(CLUSTER, 0))), voter("b1")) == Join(ERA_0)


def test_a_damaged_disk_is_kept_until_a_majority_works_without_it() -> None:
    assert isinstance(decision(node(DAMAGED, join=True), voter("b1")), Exit)
    assert isinstance(decision(node(DAMAGED, join=True), voter("b1"), voter("c1")), SetAside)


def test_a_damaged_disk_is_given_up_only_if_a_record_shows_an_earlier_era() -> None:
    alone = {"bootstrap": True, "peers": PEERS[:1]}
    assert isinstance(decision(node(DAMAGED, era=1, **alone)), Exit)
    assert isinstance(decision(node(DAMAGED, known_clusters=Path("known"), **alone)), Exit)
    assert isinstance(decision(node(DAMAGED, era=1, mark=0, **alone)), SetAside)
    assert isinstance(decision(node(DAMAGED, era=1, known_clusters=Path("known"), **alone)), SetAside)


def test_a_node_does_not_copy_from_a_member_that_is_stopped_or_of_an_earlier_era() -> None:
    founded = members("a2", "b2", "c2")
    assert isinstance(decision(node(join=True), voter("b2", founded, state=STOPPED)), Wait)
    assert isinstance(decision(node(join=True, mark=1), voter("b2", founded)), Wait)


def test_a_restored_blank_disk_does_not_enter_the_cluster_that_lists_it() -> None:
    witness = voter("b2", members("a2", "b2", "c2"), starts=(Start("a2", 5, "later"),))
    assert isinstance(decision(node(join=True), witness), Stop)


@pytest.mark.parametrize(
    ("start", "is_proof"), [((1, "before"), False), ((2, "now"), False), ((2, "other"), True), ((3, "later"), True)]
)
def test_a_start_that_the_disk_lacks_is_a_proof(start: tuple[int, str], is_proof: bool) -> None:
    assert bool(proof_against(hear(node(OLD), voter("b1", starts=(Start("a1", *start),))))) is is_proof


def test_only_a_voter_that_is_not_behind_can_expect_another_disk() -> None:
    replaced = ERA_0.next(members("a2", "b1", "c1").members)
    later = replaced.next(replaced.members)
    assert proof_against(hear(node(OLD), voter("b1", later)))
    assert not proof_against(hear(node(OLD), voter("b1", later, state=WAITING)))
    assert not proof_against(hear(node(OLD), voter("b1", replaced))), "the next members may still copy from it"
    moved = replace(later, members=(Member("a2", "a", "alias:7401"), *later.members[1:]))
    assert not proof_against(hear(node(OLD), voter("b1", moved)))
    assert proof_against(hear(node(OLD), voter("b1", moved), expects="a2"))
    successor = node(Disk(member="a2", configuration=later))
    assert not proof_against(hear(successor, voter("b1"), expects="a1"))
