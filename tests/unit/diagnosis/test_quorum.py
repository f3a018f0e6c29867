"""Earlier releases recognize the reasons of a waiting node by their wording, so each is taken from the node's code."""

import pytest

from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.facts import Facts, NodeFacts
from leaderlease.node.lifecycle import reasons
from leaderlease.wire.standing import VOTING, WAITING, Standing
from unit.node.lifecycle.test_decision import node


def reason_for(state: str, reason: str) -> str:
    standing = Standing(name="", address="", member="", state=state, reason=reason)
    return explain(Facts(name="a/b", nodes=(NodeFacts("node-0", standing=standing),))).reason


@pytest.mark.parametrize(
    "text",
    [
        reasons.NO_PERMIT,
        reasons.OTHERS_SET_ASIDE,
        reasons.given_up(node(era=1)),
        reasons.vetoed(node(era=1)),
        *(reasons.own_wait(node(era=era)) for era in (0, 1)),
        *(reasons.founders_missing(node(era=era), {"b": "no answer"}) for era in (0, 1)),
    ],
)
def test_founder_waits_for_an_era(text: str) -> None:
    assert reason_for(WAITING, text) == "WaitingForEra"


@pytest.mark.parametrize("text", [reasons.FIRST_TRY, reasons.DAMAGED, reasons.nothing_to_join(node())])
def test_other_waiting_node_lacks_a_majority(text: str) -> None:
    assert reason_for(WAITING, text) == "NoMajority"


def test_voting_node_that_gave_no_status_proves_nothing_about_the_majority() -> None:
    assert reason_for(VOTING, "") == "Unreachable"
