"""What the page gets as JSON. Times are milliseconds of the scene's clock, and ballots are written as in the manual."""

from typing import Literal

import msgspec

Tone = Literal["plain", "good", "warn", "bad"]
Fate = Literal["flying", "arrived", "lost"]


class SceneView(msgspec.Struct, frozen=True):
    """An entry of the catalog.

    Attributes:
        section: The number of the section in ``docs/how-it-works.md``.
        setting: What the scene's inputs are, and what to watch. It never states the outcome.
        suggestion: An input for the reader to try.
    """

    name: str
    section: int
    title: str
    setting: str
    suggestion: str


class NodeView(msgspec.Struct, frozen=True):
    """One node. For a node that is down, this is what its disk holds.

    Attributes:
        value: The accepted value, such as "Alice, term 1", or an empty string.
        timer: Why the timer is in its state. Only "running" has a ``timer_ms`` above 0.
        work: What the node is doing as a proposer, or an empty string.
    """

    name: str
    is_up: bool
    promised: str
    accepted: str
    value: str
    timer: Literal["none", "running", "endless", "ended", "released"]
    timer_ms: int
    work: str


class ClientView(msgspec.Struct, frozen=True):
    """One client.

    Attributes:
        node: The node that the client last used, or will use first.
        term: The term that the client believes that it holds, or 0.
        until_ms: When that belief ends. None without a belief, and for a permanent lock.
        status: The client's open request or its last answer, or an empty string.
        actions: The inputs that the client can take now: "ask", "renew" and "release".
    """

    name: str
    node: str
    term: int
    until_ms: int | None
    status: str
    actions: list[str]


class ChosenView(msgspec.Struct, frozen=True):
    """The value of the highest ballot that a majority has accepted. ``holder`` is empty for the end of a lock."""

    ballot: str
    holder: str
    term: int


class MessageView(msgspec.Struct, frozen=True, tag="message"):
    """A message between two nodes ("1" to "5"), or between a node and a client (its name)."""

    number: int
    source: str
    target: str
    label: str
    tone: Tone
    fate: Fate


class NoteView(msgspec.Struct, frozen=True, tag="mark"):
    """A row of the diagram that is not a message: something that happened to ``nodes``, or to all if there are none."""

    nodes: list[str]
    label: str
    tone: Tone


class Sentence(msgspec.Struct, frozen=True):
    """A part of the narration."""

    text: str
    tone: Tone


class StepView(msgspec.Struct, frozen=True):
    """The narration of one step. ``cause`` is "earlier" for the steps that set the scene up."""

    at_ms: int
    cause: Literal["earlier", "scene", "reader"]
    sentences: list[Sentence]


class Frame(msgspec.Struct, frozen=True):
    """A scene after the reader's inputs.

    Attributes:
        duration_ms: The duration of the lease, or None for a permanent lock.
        rows: The messages and notes so far, oldest first. Messages in flight come last.
        upcoming: What the input "next" will do, or an empty string at the end of the scene.
        inputs_left: How many more inputs a request may have.
    """

    scene: str
    now_ms: int
    duration_ms: int | None
    nodes: list[NodeView]
    clients: list[ClientView]
    chosen: ChosenView | None
    rows: list[MessageView | NoteView]
    steps: list[StepView]
    upcoming: str
    inputs_left: int
