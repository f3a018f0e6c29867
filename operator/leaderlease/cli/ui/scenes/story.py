"""Collects the sentences of a step, and names nodes, ballots, values and times as the manual does."""

from collections.abc import Iterable

from leaderlease.cli.ui.scenes.views import Sentence, Tone
from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value


def nodes_text(nodes: Iterable[str]) -> str:
    """Return "node 3" or "nodes 1, 2 and 4"."""
    *others, last = sorted(set(nodes))
    return f"nodes {', '.join(others)} and {last}" if others else f"node {last}"


def count_text(count: int, thing: str) -> str:
    """Return "no promises", "1 promise" or "2 promises"."""
    return f"{count or 'no'} {thing}{'' if count == 1 else 's'}"


def seconds_text(time_ms: float) -> str:
    """Return "3 s" or "2.94 s"."""
    return f"{round(time_ms / 1000, 2):g} s"


def holder_text(value: Value) -> str:
    """Return "Alice", or "nobody" for the end of a permanent lock."""
    return value.holder.name if value.holder is not None else "nobody"


def value_text(value: Value) -> str:
    """Return "Alice, term 1"."""
    return f"{holder_text(value)}, term {value.term}"


class Story:
    """The sentences of the current step, and the names of all ballots so far."""

    def __init__(self) -> None:
        self._sentences: dict[tuple[str, Tone], list[str]] = {}
        self._ballots = {ZERO: ""}

    @property
    def is_silent(self) -> bool:
        """Whether this step has no sentence yet."""
        return not self._sentences

    def say(self, text: str, tone: Tone = "plain") -> None:
        """Add a sentence."""
        self._sentences.setdefault((text, tone), [])

    def say_of(self, node: str, predicate: str, tone: Tone = "plain") -> None:
        """Add a sentence about a node. Nodes that did the same in this step share one sentence."""
        self._sentences.setdefault((predicate, tone), []).append(node)

    def end_step(self) -> list[Sentence]:
        """Return the sentences of this step, and begin the next one."""
        told, self._sentences = self._sentences, {}
        return [
            Sentence(f"{nodes_text(nodes).capitalize()} {text}" if nodes else text, tone)
            for (text, tone), nodes in told.items()
        ]

    def ballot(self, ballot: Ballot) -> str:
        """Return "13" for the first ballot of node 3, and "13′" if that node uses the counter again after a restart."""
        if ballot not in self._ballots:
            name = f"{ballot.counter}{ballot.member}"
            while name in self._ballots.values():
                name += "′"
            self._ballots[ballot] = name
        return self._ballots[ballot]

    def accepted(self, ballot: Ballot, value: Value | None) -> str:
        """Return "13: Alice", or "nothing"."""
        return "nothing" if value is None else f"{self.ballot(ballot)}: {holder_text(value)}"
