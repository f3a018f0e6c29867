"""Checks that a write has not acted if its caller was told that it failed.

Several writes can have the same effect. So an effect is a violation when every write that could have caused it has
failed, whichever comes first. A write whose outcome is unknown has not failed.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field


@dataclass(eq=False)
class Write:
    """One call that may change something.

    Attributes:
        text: Who has asked for what.
        causes: Returns whether this write can have the given effect.
        failure: The error that says that it has not acted, or an empty string.
        effects: Those that it may have had, each with all the writes that may have had it.
    """

    text: str
    causes: Callable[[Hashable], bool]
    failure: str = ""
    effects: list[tuple[str, list[Write]]] = field(default_factory=list)


class Ledger:
    """The writes of a run, by lease."""

    def __init__(self, violated: Callable[[str], None]) -> None:
        self._violated = violated
        self._writes: dict[str, list[Write]] = {}

    def asked(self, name: str, text: str, causes: Callable[[Hashable], bool]) -> Write:
        """Record the start of a write."""
        write = Write(text, causes)
        self._writes.setdefault(name, []).append(write)
        return write

    def failed(self, write: Write, failure: str) -> None:
        """Record that a caller was told that its write has not acted."""
        write.failure = failure
        for text, suspects in write.effects:
            self._check(text, suspects)

    def happened(self, name: str, effect: Hashable, text: str, *, needs_write: bool = False) -> None:
        """Record an effect. With ``needs_write``, nothing but a write may have it."""
        suspects = [write for write in self._writes.get(name, ()) if write.causes(effect)]
        if needs_write and not suspects:
            self._violated(f"effect: {text}, although nobody has asked for that")
        for write in suspects:
            write.effects.append((text, suspects))
        self._check(text, suspects)

    def _check(self, text: str, suspects: list[Write]) -> None:
        if suspects and all(write.failure for write in suspects):
            told = "; ".join(f"{write.text} and was told: {write.failure}" for write in suspects)
            self._violated(f"effect: {text}, although {told}")
