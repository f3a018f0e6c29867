"""The scenes of ``docs/how-it-works.md``, as lists of inputs."""

from typing import Final

import msgspec

from leaderlease.cli.ui.scenes.inputs import Act, Crash, Cut, Input, Restart, StandBy, Wait
from leaderlease.cli.ui.scenes.stage import NODES
from leaderlease.paxos.lease import DURATION_DEFAULT_MS
from leaderlease.paxos.messages import Accept, Accepted, Prepare, Promise


class Until(msgspec.Struct, frozen=True):
    """Messages travel until one of this kind is in flight, or until nothing is left to happen."""

    kind: type | None = None


Cue = Input | Until
QUIET: Final = Until()


class Scene(msgspec.Struct, frozen=True, kw_only=True):
    """A scene. ``views.SceneView`` describes the texts.

    Attributes:
        duration_ms: The duration of the lease, or None for a permanent lock.
        earlier: What has happened before the reader's first step.
    """

    name: str
    section: int
    title: str
    setting: str
    suggestion: str
    duration_ms: int | None = DURATION_DEFAULT_MS
    earlier: tuple[Cue, ...] = ()
    cues: tuple[Cue, ...]


def _asks(client: str, node: str) -> tuple[Cue, ...]:
    return (Act(client, "ask", node), QUIET)


def _half_finished(client: str, node: str, *, promising: str, accepting: str) -> tuple[Cue, ...]:
    return (
        Act(client, "ask", node),
        Until(Prepare),
        Cut(Prepare, tuple(name for name in NODES if name not in promising)),
        Until(Accept),
        Cut(Accept, tuple(name for name in NODES if name not in accepting)),
        Crash((node,)),
        QUIET,
        Restart((node,)),
    )


_THREE_ATTEMPTS: Final = (
    *_half_finished("Alice", "3", promising="123", accepting="1"),
    *_half_finished("Bob", "4", promising="234", accepting="2"),
    *_half_finished("Charlie", "5", promising="345", accepting="3"),
)

SCENES: Final = (
    Scene(
        name="promise",
        section=1,
        title="Promise, then accept",
        setting="Alice wants the lease, and asks node 3. No node decides alone: it needs three of the five, twice. In "
        "phase 1 they promise to follow its ballot, and in phase 2 they accept its proposal.",
        suggestion="Drop two of the “accept” messages. Then go back, and drop three.",
        cues=_asks("Alice", "3"),
    ),
    Scene(
        name="two-fail",
        section=2,
        title="Two nodes may fail",
        setting="Nodes 2 and 3 crash, and Alice asks node 5. Are the other three enough?",
        suggestion="Crash a third node while the messages are in flight.",
        cues=(Crash(("2", "3")), *_asks("Alice", "5")),
    ),
    Scene(
        name="come-back",
        section=3,
        title="They come back and know nothing",
        setting="Alice got the lease while nodes 2 and 3 were down. They restart, and Bob asks node 2, which has never "
        "heard of her. Watch the nodes whose timers run.",
        suggestion="Let 3 seconds pass before Bob asks.",
        earlier=(Crash(("2", "3")), *_asks("Alice", "5")),
        cues=(Restart(("2", "3")), Wait(540), *_asks("Bob", "2")),
    ),
    Scene(
        name="only-promised",
        section=4,
        title="Promised, but nothing accepted",
        setting="Node 3 collects promises for Alice, and crashes before it proposes anything. Then Bob asks node 4. "
        "Does a promise reserve the lease?",
        suggestion="At the end, let Alice ask again.",
        cues=(Act("Alice", "ask", "3"), Until(Promise), Crash(("3",)), QUIET, *_asks("Bob", "4")),
    ),
    Scene(
        name="half-finished-lock",
        section=5,
        title="Three half-finished attempts: a permanent lock",
        setting="Three nodes crashed, each after one node had accepted its candidate. The timers of a permanent lock "
        "never end, so three nodes guard three different clients. Dave asks node 1, and then Charlie asks again.",
        suggestion="Crash node 3 before Dave asks, so that nobody reports Charlie.",
        duration_ms=None,
        earlier=_THREE_ATTEMPTS,
        cues=(*_asks("Dave", "1"), *_asks("Charlie", "2")),
    ),
    Scene(
        name="half-finished-lease",
        section=5,
        title="Three half-finished attempts: a lease",
        setting="Three nodes crashed, each after one node had accepted its candidate. This time the lease has a "
        "duration. Dave asks node 1. Watch which term it proposes.",
        suggestion="Crash nodes 4 and 5 before Dave asks. Then let 3 seconds pass, and let him ask again.",
        earlier=_THREE_ATTEMPTS,
        cues=_asks("Dave", "1"),
    ),
    Scene(
        name="half-way",
        section=6,
        title="The proposer crashes half-way",
        setting="Node 3 crashes, and its proposal for Alice reaches only two nodes. No other node can know whether it "
        "was decided. Bob asks node 4, and then Alice asks again.",
        suggestion="Let 3 seconds pass before Bob asks.",
        cues=(
            Act("Alice", "ask", "3"),
            Until(Accept),
            Cut(Accept, ("3", "4", "5")),
            Crash(("3",)),
            QUIET,
            *_asks("Bob", "4"),
            *_asks("Alice", "4"),
        ),
    ),
    Scene(
        name="too-few",
        section=7,
        title="Too few",
        setting="Alice holds the lease, and three nodes crash. Bob asks, Alice tries to renew, and time passes.",
        suggestion="Restart one node before Alice renews.",
        earlier=_asks("Alice", "4"),
        cues=(Crash(("1", "2", "3")), *_asks("Bob", "5"), Act("Alice", "renew"), QUIET, Wait(3_000)),
    ),
    Scene(
        name="release-lease",
        section=8,
        title="Release: a lease",
        setting="Alice holds the lease, and has finished her work. She releases it, and Bob asks. Watch the term: a "
        "resource uses it to reject the late writes of an earlier holder.",
        suggestion="Drop the release on its way to three of the nodes.",
        earlier=_asks("Alice", "3"),
        cues=(Act("Alice", "release"), QUIET, Wait(500), *_asks("Bob", "4")),
    ),
    Scene(
        name="release-lock",
        section=8,
        title="Release: a permanent lock",
        setting="Alice holds a permanent lock. Its timers never end, so her release must survive every restart. She "
        "releases it, and Bob asks.",
        suggestion="Crash and restart a few nodes before Bob asks.",
        duration_ms=None,
        earlier=_asks("Alice", "3"),
        cues=(Act("Alice", "release"), QUIET, *_asks("Bob", "4")),
    ),
    Scene(
        name="one-round-trip",
        section=9,
        title="One round trip",
        setting="Alice acquires and renews. Then node 4 does phase 1 for Bob, who asks when she has released. "
        "Count the round trips.",
        suggestion="Let Bob ask node 4 before Alice has released.",
        cues=(
            *_asks("Alice", "3"),
            Wait(1_000),
            Act("Alice", "renew"),
            QUIET,
            StandBy("4"),
            QUIET,
            Act("Alice", "release"),
            QUIET,
            *_asks("Bob", "4"),
        ),
    ),
    Scene(
        name="restart",
        section=10,
        title="Restart everything, anywhere",
        setting="Alice asks for a permanent lock, Bob asks, Alice releases, and Bob asks again. All five nodes restart "
        "three times, twice in the middle of a ballot. A client without an answer asks again.",
        suggestion="Add your own crashes, and try to get two holders at once.",
        duration_ms=None,
        cues=(
            Act("Alice", "ask", "3"),
            Until(Accepted),
            Restart(NODES),
            QUIET,
            *_asks("Alice", "3"),
            Restart(NODES),
            *_asks("Bob", "4"),
            Act("Alice", "release", "5"),
            Until(Promise),
            Restart(NODES),
            QUIET,
            Act("Alice", "release"),
            QUIET,
            *_asks("Bob", "4"),
        ),
    ),
)
