"""Changes of the members that meet lost messages, crashes and nodes that are out of date."""

import pytest

from leaderlease.errors import QuorumUnavailable
from leaderlease.paxos.messages import CopyPage, Moved
from leaderlease.wire.session import Transition, WatchRequest
from leaderlease.wire.session.members import MembersRequest
from support.nodes import KEY, NAME, Cluster, holding, nowhere, of_kind
from support.refusals import raises


def _final_pages(source: str, target: str, message: object) -> bool:
    return isinstance(message, CopyPage) and message.is_sealed


def test_no_node_calls_a_change_done_before_the_next_members_have_opened() -> None:
    """Whoever hears that it is done may erase the disks that the copy needs."""
    cluster = Cluster()
    cluster.add_learner(4)
    cluster.loses = _final_pages
    assert [cluster.change(node, add="4").step for node in "12"] == ["opening", "opening"]
    cluster.loses = nowhere
    assert cluster.change(2, add="4").step == ""


def test_sealed_members_do_not_confirm_that_nothing_is_left_to_do() -> None:
    """Node 3 has missed its own removal, so adding it only seems to change nothing."""
    cluster = Cluster(5)
    cluster.loses = lambda source, target, message: target == "3"
    assert cluster.change(1, remove="345").step == ""
    cluster.loses = of_kind(Moved, target="3")
    assert cluster.change(3, add="3").step == "opening"


def test_a_removed_node_stays_until_the_next_members_have_opened() -> None:
    """From three to one: without node 2 or 3, node 1 could never open."""
    cluster = Cluster()
    cluster.loses = _final_pages
    assert cluster.change(1, remove="23").step == "opening"
    dismissed: list[int] = []
    cluster[2].changes.on_dismissed.append(lambda: dismissed.append(cluster[1].driver.epoch))
    cluster.run(20_000)
    assert not dismissed
    cluster.loses = nowhere
    cluster.run(5_000)
    assert dismissed == [2]


def test_a_change_is_given_up_if_its_majority_disappears_while_it_copies() -> None:
    """From one to three: sealing the only member for two dead learners would end the service."""
    cluster = Cluster(1)
    request = MembersRequest(1, ("2", "3"))
    for learner in request.add:
        cluster.add_learner(learner)
    cluster[1].changes.answer(request)
    for learner in request.add:
        cluster.crash(learner)
    cluster.run(1_000)
    with raises(QuorumUnavailable, "after this change"):
        cluster[1].changes.answer(request)
    holding(cluster)


@pytest.mark.parametrize("pings", ["3", "4"])
def test_a_member_that_knows_none_of_the_others_any_more_learns_the_epoch(pings: str) -> None:
    """Both of its peers were replaced while it was down. A connection in either direction is enough."""
    cluster = Cluster()
    cluster.crash(3)
    for learner in "45":
        cluster.add_learner(learner)
    assert cluster.change(1, add="45", remove="12").step == ""
    for removed in "12":
        cluster.crash(removed)
    cluster.restart(3)
    cluster[pings].ping()
    cluster.run(3_000)
    assert cluster[3].driver.epoch == 2


def test_a_learner_that_has_waited_through_a_change_can_be_added() -> None:
    """It has to catch up with the present members, not with those of its start."""
    cluster = Cluster()
    cluster.add_learner(4)
    assert cluster.change(1, remove="23").step == ""
    for removed in "23":
        cluster.crash(removed)
    cluster.run(2_000)
    assert cluster.change(1, add="4").step == ""


def test_a_watcher_hears_of_a_holder_that_its_node_knows_only_from_the_copy() -> None:
    """Otherwise it would hear of the end of a term without its beginning."""
    cluster = Cluster()
    watcher = cluster[3].client("watcher")
    watcher.tell(WatchRequest(1, NAME))
    cluster.loses = lambda source, target, message: target == "3" and getattr(message, "key", "") == KEY
    holding(cluster)
    assert cluster.change(1, remove="2").step == ""
    assert [(one.kind, one.term) for one in watcher.got(Transition) if one.term] == [("acquired", 1)]


def test_the_only_member_opens_after_a_crash_behind_its_seal() -> None:
    """It is its own source, so no page of another node prompts it."""
    cluster = Cluster(1)
    cluster[1].disk.configuration = cluster.configuration
    cluster[1].driver.hooks.on_sealed = lambda: cluster.crash(1)
    cluster[1].changes.answer(MembersRequest(1, compact=1))
    cluster.run(1_000)
    cluster.restart(1)
    assert cluster[1].driver.acceptor.is_sealed
    cluster.run(100)
    assert cluster[1].driver.epoch == 2
