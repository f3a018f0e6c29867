"""Tests that nodes sanitize the text they relay, even if its sender did not."""

import pytest

from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.lease import Holder, Value
from leaderlease.paxos.messages import Accept, CandidateInfo, Chosen, Release, StepDown
from leaderlease.wire import session as wire
from leaderlease.wire.codec import CLIENT, NODE
from support.core import ALICE, BOB
from support.nodes import KEY, NAME, Cluster, declare, holding, of_kind
from support.traffic import Traffic

NAMES = pytest.mark.parametrize(
    ("name", "plain"),
    [("bob\nFORGED", "bob\\nFORGED"), ("a" + "\x1b" * 500_000, "a" + "\\x1b" * 63)],
    ids=["line", "long"],
)


@NAMES
def test_successor_name_in_step_down_request_is_sanitized(name: str, plain: str) -> None:
    cluster = Cluster()
    alice = holding(cluster)
    cluster[2].client().tell(wire.StepDownRequest(1, NAME, name))
    cluster[2].driver.send("1", StepDown(KEY, name))
    cluster.run()
    assert [asked.successor for asked in alice.got(wire.StepDownRequested)] == [plain, plain]


@NAMES
def test_successor_name_in_release_is_sanitized(name: str, plain: str) -> None:
    cluster = Cluster()
    sent = Traffic(cluster, of_kind(Release, target="2"))
    holding(cluster).release(ALICE, name)
    assert [release.successor for release in sent.messages] == [plain]


def test_candidate_name_is_sanitized_when_it_comes_from_another_node() -> None:
    cluster = Cluster()
    declare(cluster, wire.Spec(60_000, preference="Priority"))
    alice = holding(cluster)
    cluster[2].engine.waiting = lambda peek: (CandidateInfo("bob\nFORGED", 9),)
    cluster.run(2_000)
    assert [asked.successor for asked in alice.got(wire.StepDownRequested)] == ["bob\\nFORGED"]


def test_holder_name_is_sanitized_when_it_comes_from_another_node() -> None:
    cluster = Cluster()
    ballot, value = Ballot(5, "2", 1), Value(1, Holder("a\nb", "c\x1bd", ALICE.nonce), 60_000)
    for member in "123":
        cluster[2].driver.send(member, Accept(1, KEY, ballot, value))
        cluster[2].driver.send(member, Chosen(1, KEY, ballot, value, "acquired"))
    cluster.run()
    client = cluster[1].client("name\nFORGED")
    for request in (wire.GetRequest(7, NAME), wire.ListRequest(8), wire.WatchRequest(9, NAME)):
        client.tell(request)
    client.acquire(BOB, is_waiting=False)
    cluster.run()
    shown = [getattr(answer, "items", [answer])[0].holder for answer in client.inbox]
    assert shown == [Holder("a\\nb", "c\\x1bd", ALICE.nonce)] * 4
    assert client.session.name == "name\\nFORGED"


def test_error_reply_to_an_oversized_request_fits_in_one_frame() -> None:
    client = Cluster()[1].client()
    client.acquire(Holder("\x1b" * 500_000, "", ALICE.nonce))
    [failed] = CLIENT.decoder().feed(NODE.encode(client.inbox))
    assert failed.code == "invalid"
