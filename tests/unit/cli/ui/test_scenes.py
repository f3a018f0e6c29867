"""The scenes of "How Paxos decides": they end as the manual says, and stay safe and true when a reader interferes."""

import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from leaderlease.cli.ui.scenes.api import INPUTS_MAX, catalog, play
from leaderlease.cli.ui.scenes.inputs import Act, Crash, Drop, Input, Restart, StandBy, Wait
from leaderlease.cli.ui.scenes.playback import Playback
from leaderlease.cli.ui.scenes.scripts import SCENES, Scene
from leaderlease.cli.ui.scenes.stage import CLIENTS, NODES
from leaderlease.cli.ui.scenes.views import Frame, MessageView
from leaderlease.errors import ConfigError
from leaderlease.paxos import acceptor
from leaderlease.paxos.lease import validity_ms
from support.refusals import raises

MANUAL = (Path(__file__).parents[4] / "docs" / "how-it-works.md").read_text()


class Reader:
    """Plays a scene through ``play``, as the page does."""

    def __init__(self, scene: str) -> None:
        self.inputs: list[str] = []
        self.frame = play({"scene": scene})

    def do(self, *inputs: str) -> Reader:
        self.inputs += inputs
        self.frame = play({"scene": self.frame.scene, "inputs": ".".join(self.inputs)})
        return self

    def until(self, label: str) -> Reader:
        """Take steps until a message with this label is in flight."""
        while not any(row.label.startswith(label) for row in self.flying):
            self.do("next")
        return self

    def finish(self) -> Reader:
        while self.frame.upcoming:
            self.do("next")
        return self

    def drop(self, targets: str) -> Reader:
        return self.do(*(f"drop-{row.number}" for row in self.flying if row.target in targets))

    @property
    def messages(self) -> list[MessageView]:
        return [row for row in self.frame.rows if isinstance(row, MessageView)]

    @property
    def flying(self) -> list[MessageView]:
        return [row for row in self.messages if row.fate == "flying"]

    @property
    def answers(self) -> list[tuple[str, str]]:
        return [(row.target, row.label) for row in self.messages if row.target in CLIENTS]

    @property
    def story(self) -> str:
        return " ".join(sentence.text for step in self.frame.steps for sentence in step.sentences)


def believers(frame: Frame) -> list[tuple[str, int]]:
    return [(client.name, client.term) for client in frame.clients if client.term]


# --- the manual --------------------------------------------------------------------------------------------------

ALICE_1, BOB_2 = ("Alice", "granted: term 1"), ("Bob", "granted: term 2")
TOO_FEW = "error: 2 of 5 nodes answer, 3 are needed"
ENDINGS = {
    # The answers that clients get, the last chosen ballot, and who believes at the end.
    "promise": ([ALICE_1], "13", [("Alice", 1)]),
    "two-fail": ([ALICE_1], "15", [("Alice", 1)]),
    "come-back": ([ALICE_1, ("Bob", "denied: Alice has it")], "15", [("Alice", 1)]),
    "only-promised": ([("Bob", "granted: term 1")], "24", [("Bob", 1)]),
    "half-finished-lock": (
        [("Dave", "denied: Charlie has it"), ("Charlie", "granted: term 1")],
        "32",
        [("Charlie", 1)],
    ),
    "half-finished-lease": ([("Dave", "granted: term 2")], "21", [("Dave", 2)]),
    "half-way": ([("Bob", "denied: Alice may have it"), ALICE_1], "34", [("Alice", 1)]),
    "too-few": ([ALICE_1, ("Bob", TOO_FEW), ("Alice", TOO_FEW)], "14", []),
    "release-lease": ([ALICE_1, ("Alice", "released"), BOB_2], "24", [("Bob", 2)]),
    "release-lock": ([ALICE_1, ("Alice", "released"), BOB_2], "34", [("Bob", 2)]),
    "one-round-trip": ([ALICE_1, ("Alice", "renewed"), ("Alice", "released"), BOB_2], "24", [("Bob", 2)]),
    "restart": ([ALICE_1, ("Bob", "denied: Alice has it"), ("Alice", "released"), BOB_2], "64", [("Bob", 2)]),
}


def test_catalog_has_each_section_of_the_manual_with_its_number_and_title() -> None:
    sections = [(int(number), title) for number, title in re.findall(r"^## (\d+)\. (.+)$", MANUAL, re.MULTILINE)]
    assert list(dict.fromkeys((scene.section, scene.title.partition(":")[0]) for scene in catalog())) == sections


@pytest.mark.parametrize("scene", [scene.name for scene in catalog()])
def test_scene_ends_as_the_manual_says(scene: str) -> None:
    reader = Reader(scene).finish()
    assert reader.frame.chosen is not None
    assert (reader.answers, reader.frame.chosen.ballot, believers(reader.frame)) == ENDINGS[scene]
    assert "skipped:" not in reader.story


def test_returning_node_is_refused_under_12_and_meets_the_guard_under_22() -> None:
    reader = Reader("come-back").until("no: promised")
    no = "no: promised 15"
    assert [row.label for row in reader.flying] == [no, "promise 12", "promise 12", no, no]
    reader.until("no: guards 15: Alice")
    assert [node.promised for node in reader.frame.nodes] == ["15", "22", "22", "15", "15"]
    assert "2.4 s left" in reader.story
    assert "2.4 s left" in MANUAL


@pytest.mark.parametrize("scene", ["half-finished-lock", "half-finished-lease"])
def test_half_finished_attempts_begin_with_the_table_of_the_manual(scene: str) -> None:
    table = re.findall(r"^ node \d +accepted +(\d+): (\w+)$", MANUAL, re.MULTILINE)
    nodes = Reader(scene).frame.nodes
    assert [(node.accepted, node.value.partition(",")[0]) for node in nodes] == [*table, ("", ""), ("", "")]


def test_holder_without_a_majority_believes_until_its_validity_ends() -> None:
    reader = Reader("too-few").until("renew").until("error").do("next")
    alice = reader.frame.clients[0]
    assert (alice.term, alice.until_ms) == (1, validity_ms(reader.frame.duration_ms))


def test_standby_grants_without_a_phase_1_after_the_request() -> None:
    labels = [row.label.split()[0] for row in Reader("one-round-trip").finish().messages]
    after_requests = [labels[place + 1] for place, label in enumerate(labels) if label == "acquire"]
    assert after_requests == ["prepare", "accept"]


def test_ending_of_the_last_scene_survives_two_more_restarts_at_any_step() -> None:
    steps = len(Reader("restart").finish().inputs)
    for step in range(steps):
        inputs = ["next"] * step + ["restart-1", "restart-2"] + ["next"] * (steps - step)
        assert believers(play({"scene": "restart", "inputs": ".".join(inputs)})) == [("Bob", 2)], step


# --- the real code decides ---------------------------------------------------------------------------------------


def test_acceptor_without_its_guard_gives_two_holders(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acceptor, "lifts_guard", lambda *_: True)
    reader = Reader("come-back").finish()
    assert believers(reader.frame) == [("Alice", 1), ("Bob", 2)]
    assert "did not promise" not in reader.story


def test_acceptor_that_ignores_evidence_never_finishes_the_lock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acceptor, "lifts_guard", lambda *_: False)
    reader = Reader("half-finished-lock").until("denied")
    assert reader.frame.chosen is None
    assert "lifted" not in reader.story


# --- the reader interferes ---------------------------------------------------------------------------------------


def test_two_dropped_proposals_leave_a_majority() -> None:
    reader = Reader("promise").until("accept 13").drop("12").finish()
    assert [node.accepted for node in reader.frame.nodes] == ["", "", "13", "13", "13"]
    assert believers(reader.frame) == [("Alice", 1)]


def test_three_dropped_proposals_are_repeated_once_and_then_the_answer_is_unknown() -> None:
    reader = Reader("promise").until("accept 13").drop("124").until("accepted").until("accept 13")
    assert [row.target for row in reader.flying] == ["1", "2", "4"]
    reader.drop("124").finish()
    assert (reader.answers, reader.frame.chosen) == ([("Alice", "unknown")], None)
    assert "decided" not in reader.story


def test_three_dropped_promises_need_a_new_ballot() -> None:
    reader = Reader("promise").until("promise")
    frame = reader.do(*(f"drop-{row.number}" for row in reader.flying[:3])).finish().frame
    assert frame.chosen is not None
    assert (frame.chosen.ballot, believers(frame)) == ("23", [("Alice", 1)])


def test_dropped_grant_is_chosen_but_not_believed_until_the_client_asks_again() -> None:
    reader = Reader("promise").until("granted").drop("Alice").finish()
    assert reader.frame.chosen is not None
    assert (reader.frame.chosen.holder, believers(reader.frame)) == ("Alice", [])
    assert believers(reader.do("ask-Alice-1").finish().frame) == [("Alice", 1)]


def test_grant_that_arrives_after_its_validity_is_not_believed() -> None:
    assert believers(Reader("promise").until("granted").do("wait", "wait", "wait").finish().frame) == []


def test_other_client_with_a_higher_ballot_overtakes_the_scene() -> None:
    reader = Reader("promise").do("next", "ask-Bob-4").finish()
    assert believers(reader.frame) == [("Bob", 1)]
    assert ("Alice", "denied: Bob has it") in reader.answers
    assert "Alice holds" not in reader.story


def test_client_of_the_scene_turns_to_the_next_node_if_its_own_is_down() -> None:
    frame = Reader("promise").do("crash-3").finish().frame
    assert frame.chosen is not None
    assert (frame.chosen.ballot, believers(frame)) == ("14", [("Alice", 1)])


def test_expired_lease_goes_to_the_next_client_with_the_next_term() -> None:
    assert believers(Reader("come-back").do("wait", "wait", "wait").finish().frame) == [("Bob", 2)]


def test_promises_in_the_name_of_the_holder_are_not_used_before_its_release() -> None:
    reader = Reader("one-round-trip").until("promise 24").do("next", "ask-Bob-4").until("denied")
    assert believers(reader.frame) == [("Alice", 1)]


def test_renewal_that_a_majority_refuses_keeps_the_term_under_a_new_ballot() -> None:
    reader = Reader("two-fail").finish().do("restart-2", "restart-3", "crash-1", "renew-Alice-5").finish()
    assert reader.frame.chosen is not None
    assert (reader.frame.chosen.ballot, believers(reader.frame)) == ("25", [("Alice", 1)])


def test_restart_starts_the_timer_again_unless_the_release_is_on_disk() -> None:
    reader = Reader("release-lease").until("released").do("next", "restart-1", "wait", "restart-2")
    assert [node.timer for node in reader.frame.nodes[:3]] == ["running", "released", "released"]


def test_counter_that_is_used_again_after_a_restart_gets_another_name() -> None:
    reader = Reader("promise").until("prepare").drop("3").do("restart-3").finish().do("ask-Alice-3")
    assert reader.until("prepare").flying[0].label == "prepare 13′"


@pytest.mark.parametrize("word", ["drop-99", "renew-Bob-1", "release-Bob-1", "ask-Alice-1", "crash-2", "next"])
def test_input_that_cannot_happen_changes_only_the_narration(word: str) -> None:
    reader = Reader("two-fail").finish()
    before, after = reader.frame, reader.do(word).frame
    assert (after.nodes, after.clients, after.rows) == (before.nodes, before.clients, before.rows)
    assert len(after.steps[-1].sentences) == 1


_NODES = st.sampled_from(NODES)
_INPUTS = st.one_of(
    st.builds(Act, st.sampled_from(CLIENTS), st.sampled_from(["ask", "ask", "renew", "release"]), _NODES),
    st.builds(Crash, st.tuples(_NODES)),
    st.builds(Restart, st.tuples(_NODES)),
    st.builds(StandBy, _NODES),
    st.builds(Wait, st.sampled_from([500, 1_000, 2_900])),
)
_MOVES = st.lists(st.tuples(_INPUTS | st.sets(st.integers(0, 6)), st.integers(0, 6)), min_size=5, max_size=25)
"""Each move is an input or the places of messages to drop, and the number of the scene's steps after it."""


def check_safety(playback: Playback) -> None:
    world = playback.world
    chosen = {grant.value for grant in world.stage.chosen() if grant.value.holder is not None}
    assert len({value.term for value in chosen}) == len(chosen), "a term has two holders"
    held = [client.held.value for client in world.clients.values() if client.held is not None]
    assert len(held) <= 1, "two clients believe"
    assert set(held) <= chosen, "a client believes what no majority has accepted"


def interfere(scene: Scene, moves: list[tuple[Input | set[int], int]]) -> None:
    playback = Playback(scene)
    for move, steps in moves:
        flying = playback.world.stage.flying
        inputs = [move] if isinstance(move, Input) else [Drop(one.number) for n, one in enumerate(flying) if n in move]
        for one in inputs:
            playback.interfere(one)
            check_safety(playback)
        for _ in range(steps):
            playback.next()
            check_safety(playback)
    for _ in range(INPUTS_MAX):
        playback.next()
        check_safety(playback)
    frame = playback.frame(0)
    assert not frame.upcoming, "the scene does not end"
    assert all(step.sentences for step in frame.steps)


@given(st.sampled_from(SCENES), _MOVES)
def test_no_interference_gives_two_holders_or_keeps_a_scene_from_ending(
    scene: Scene, moves: list[tuple[Input | set[int], int]]
) -> None:
    interfere(scene, moves)


@pytest.mark.slow
@pytest.mark.timeout(1_800)
@settings(max_examples=5_000)
@given(st.sampled_from(SCENES), _MOVES)
def test_no_interference_gives_two_holders_in_many_more_examples(
    scene: Scene, moves: list[tuple[Input | set[int], int]]
) -> None:
    interfere(scene, moves)


# --- bad input ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("query", "named"),
    [
        ({}, ("scene", "''", "promise")),
        ({"scene": "eleven"}, ("scene", "'eleven'", "half-way")),
        ({"scene": "promise", "input": "next"}, ("parameter", "'input'", "inputs")),
        ({"scene": "promise", "inputs": "next..next"}, ("inputs", "''", "crash-NODE")),
        ({"scene": "promise", "inputs": "crash-6"}, ("inputs", "'crash-6'", "1 to 5")),
        ({"scene": "promise", "inputs": "ask-Eve-1"}, ("inputs", "'ask-Eve-1'", "Alice")),
        ({"scene": "promise", "inputs": "drop-٣"}, ("inputs", "'drop-٣'", "drop-NUMBER")),
        ({"scene": "promise", "inputs": "drop-" + "9" * 5_000}, ("inputs", "'drop-999", "drop-NUMBER")),
        ({"scene": "promise", "inputs": "next." * INPUTS_MAX + "next"}, ("inputs", "201", "200")),
    ],
)
def test_invalid_request_names_field_value_and_what_is_allowed(query: dict[str, str], named: tuple[str, ...]) -> None:
    with raises(ConfigError, *named):
        play(query)


def test_request_with_the_most_inputs_is_played_and_leaves_nothing_behind() -> None:
    query = {"scene": "restart", "inputs": ".".join(["ask-Dave-1", "next", "next", "wait"] * (INPUTS_MAX // 4))}
    frame = play(query)
    assert (frame.inputs_left, len(frame.steps)) == (0, INPUTS_MAX)
    assert play(query) == frame
