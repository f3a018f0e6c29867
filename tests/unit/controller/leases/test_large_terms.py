"""Terms that jump, or are above 2^40, in the status of a LeaderLease and in its mirror Lease."""

import pytest
from msgspec.structs import replace

from leaderlease.controller.connections.quorum_view import EMPTY, LeaseHistory, Term
from leaderlease.controller.kube.resource import LEASE
from leaderlease.controller.leases.history import INT32_MAX
from leaderlease.controller.leases.observed import Observed
from support.observations import AT_MS, HEALTHY, done, held, holder, observed, of, plan, status

FIRST = (1 << 40) + 1


def mirrored(seen: Observed) -> tuple[str, int]:
    (mirror,) = of(LEASE, plan(replace(seen, lease=None)))
    return mirror.body["metadata"]["annotations"]["leaderlease.dev/term"], mirror.body["spec"]["leaseTransitions"]


def test_reused_term_number_counts_as_one_leader_transition() -> None:
    again = LeaseHistory((Term(FIRST, replace(holder(), nonce="f" * 32), AT_MS),))
    seen = replace(done(observed(held(term=FIRST))), history=again)
    assert status(seen)["transitions"] == 2
    assert mirrored(seen) == (str(FIRST), 2)


@pytest.mark.parametrize("floor", [0, 5_000_000_001], ids=["floor not read yet", "floor raised again"])
def test_term_jump_after_compaction_counts_as_one_transition(floor: int) -> None:
    seen = replace(done(observed(held(term=5))), history=held(term=5_000_000_001), quorum=replace(HEALTHY, floor=floor))
    assert status(seen)["transitions"] == 2


def test_transition_count_is_capped_at_int32_max_in_mirror_lease() -> None:
    seen = observed(held(term=FIRST))
    body = {**seen.body, "status": {"term": FIRST, "transitions": FIRST}}
    assert mirrored(replace(seen, body=body)) == (str(FIRST), INT32_MAX)


def test_status_keeps_last_term_when_quorum_has_no_history() -> None:
    seen = replace(done(observed(held(term=FIRST))), history=EMPTY, holder_pod=None)
    assert (status(seen)["term"], status(seen)["transitions"]) == (FIRST, 1)
    assert mirrored(seen) == (str(FIRST), 1)
