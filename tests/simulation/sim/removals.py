"""Takes a fix out of the product for the length of a test, so that a simulation can show that it finds the fault."""

import inspect
import textwrap
from typing import Any, NamedTuple

import pytest

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.campaigns import Campaigns
from leaderlease.client.core.release_retries import ReleaseRetries
from leaderlease.node.engine.grants.releases import Releases
from leaderlease.node.engine.lease import attempts, releases
from leaderlease.node.engine.requests.queries import Queries
from leaderlease.node.engine.views.chosen import ChosenValues
from leaderlease.paxos.proposer import Attempt


class Edit(NamedTuple):
    """Replaces ``old``, which occurs once, in a function of a class or module."""

    owner: Any
    function: str
    old: str
    new: str


NO_LEFTOVERS = Edit(ReleaseRetries, "add", "self._pause(name, nonce, PAUSE_FIRST_MS, now)", "pass")
REMOVALS = {
    "a view keeps a holder that was never chosen": [
        Edit(ChosenValues, "record", "self.replace(name, ballot, value)", "pass"),
    ],
    "verify says no while members disagree": [
        Edit(
            Queries,
            "on_verify",
            "conclusive_reads.read_lease(self.driver, self.reads, LEASE + message.name, on_read, is_decided)",
            "self.reads.read(LEASE + message.name, lambda reading: session.push(Verified(message.request, False, 0)) "
            "if reading.state is ReadState.IN_TRANSITION else on_read(reading))",
        ),
    ],
    "a try without a majority releases nothing": [
        Edit(Campaigns, "on_refused", "campaign.left_undecided()", "pass"),
    ],
    "a waiter that times out only cancels": [
        Edit(Campaign, "cancelled", "self.left_undecided()", "pass"),
        Edit(
            releases, "release_partial_grant", "value is not None and", "value is not None and value.is_permanent and"
        ),
    ],
    "a request stays at the node that its client has left": [
        Edit(Releases, "_release", "self.ended_nonces.end(key, nonce, message.term)", "pass"),
        NO_LEFTOVERS,
    ],
    "a release ends any term of its nonce": [
        Edit(Campaigns, "release", "term=campaign.term_to_release", "term=0"),
        Edit(releases, "start_vacating", "term=release.term", "term=0"),
    ],
    "an outbid candidate waits for no round trip": [
        Edit(attempts, "back_off", "0 if is_holder else step.context.majority_trip_ms", "0"),
    ],
    "a released term continues": [
        Edit(Attempt, "_decide", "self._is_released(decision.value)", "False"),
    ],
}
"""For each fault, the edits that bring it back."""


def bring_back(fault: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Apply the edits of a fault."""
    for owner, name, old, new in REMOVALS[fault]:
        function = getattr(owner, name)
        source = textwrap.dedent(inspect.getsource(function))
        assert source.count(old) == 1, f"{old!r} occurs {source.count(old)} times in {function.__qualname__}"
        edited: dict[str, Any] = {}
        exec(source.replace(old, new), function.__globals__, edited)
        monkeypatch.setattr(owner, name, edited[name])
