"""When ``why`` says that a lease is too short for the network between the nodes."""

import pytest
from msgspec.structs import replace

from leaderlease.diagnosis.facts import NodeFacts
from leaderlease.wire.session import NodeStatus, Spec
from unit.diagnosis.test_explain import HELD, VACANT, explained, pod

UNKNOWN = -1.0


def node(*trips_ms: float) -> NodeFacts:
    peers = tuple((f"n{number}", f"m{number}", True, trip_ms) for number, trip_ms in enumerate(trips_ms))
    members = 1 + len(peers)
    return NodeFacts("n", NodeStatus(0, "n", "m", "c", 1, 1, "0", 1, 0.1, 0, 1, members, members, 1, True, peers))


@pytest.mark.parametrize("lease", [VACANT, HELD])
def test_note_names_the_duration_the_round_trip_and_a_duration_that_is_enough(lease) -> None:
    (note,) = explained(pod(), lease=lease, nodes=(node(410, 800), node(450, 800))).notes
    assert all(figure in note for figure in ("3s", "410ms", "5s"))


@pytest.mark.parametrize(
    ("duration_ms", "nodes"),
    [
        (3_000, (node(300, 300),)),
        (3_000, (node(1, 800),)),
        (3_000, (node(800, 800), node(1, 800))),
        (3_000, (node(UNKNOWN, UNKNOWN),)),
        (3_000, (node(),)),
        (None, (node(800, 800),)),
    ],
)
def test_no_note_unless_every_node_is_too_far_from_a_majority(duration_ms: int | None, nodes) -> None:
    assert explained(pod(), lease=replace(HELD, spec=Spec(duration_ms)), nodes=nodes).notes == ()
