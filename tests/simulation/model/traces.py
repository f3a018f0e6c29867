"""Translates execution traces to TLA+ and validates them with TLC.

A ``Trace`` is the history of one register: promises, acceptances, proposals, renewals, releases, restarts, the periods
in which clients act as the holder, membership changes, and the time between these steps. ``check`` validates many
traces in one TLC run (``spec/Trace.tla``). It reports the first step that the model does not allow, with the rules that
forbid the step.

- The implementation's timer values are checked against the model, not copied into it. The model uses the shortest
  acceptor timers and the longest holder validity that worst-case clock drift allows.
- A prefix of a valid behavior is valid, so long traces are truncated after ``EVENTS_MAX`` steps.
"""

import math
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from leaderlease.paxos.ballot import ZERO, Ballot
from leaderlease.paxos.lease import Value, validity_ms
from support import tlc

Event = dict[str, Any]

EVENTS_MAX: Final = 1_500
"""The maximum number of steps checked per trace."""
FOREVER: Final = 1_000_000
"""The model's ``Forever`` constant, in milliseconds."""

RULES: Final = {
    "time": "section 4",
    "promise": "R1 (the guard and its evidence), R3 (strictly greater), S15 (the next ballot, only with its Accept)",
    "propose": "R3 (one value for a ballot), R6 (a majority of promises), R7 (the highest value decides the term), "
    "S15 (the next ballot, only after the release)",
    "accept": "R3 (the value of its ballot), R4 (not below the promise), section 4 (the whole duration)",
    "learn": "R5 (only a chosen value, and the promise stays)",
    "repeat": "R2 (only what is durable, under an unbroken promise)",
    "renewed": "R2 (only what is durable, under an unbroken promise)",
    "restart": "R5 (promises and timers survive)",
    "release": "section 3 (exactly one value, whose holder has let go)",
    "let go": "section 5",
    "send renew": "R2 (only what was proposed)",
    "believe": "R6 (a majority, counted from the own send; what ended stays ended)",
    "close": "K2 (only a chosen configuration closes an epoch)",
    "page": "K3 (a source is closed, or has opened)",
    "open": "K3 (the highest value of enough sources), K4 (the timers of the sources), K5 (the promise)",
    "interrupt": "K3 (only a copy replaces a register)",
    "drop": "K9 (vacant at every source, not above the floor, unused since)",
    "undrop": "K9 (a crash brings back only what was dropped last)",
}
"""The rules that each kind of step must satisfy."""


@dataclass
class Trace:
    """The history of one register.

    Attributes:
        name: A label for error messages.
        members: The voting members of each epoch.
        floors: The term floor of each epoch.
        rho: The bound on the rate error of every clock.
        owners: Maps a ballot to the nonce that it was prepared for, or to an empty string if it has none yet.
        brought_by: Maps a next ballot to the ballot whose Accept asked for its promise (S15).
        values: Maps a ballot to its proposed value.
    """

    name: str
    members: Sequence[Sequence[str]]
    floors: Sequence[int] = (0,)
    rho: float = 0.0
    margin: bool = True
    events: list[Event] = field(default_factory=list)
    owners: dict[Ballot, str] = field(default_factory=dict)
    brought_by: dict[Ballot, Ballot] = field(default_factory=dict)
    values: dict[Ballot, Value] = field(default_factory=dict)
    now_ms: int = 0

    def add(self, now_ms: float, kind: str, **fields: Any) -> None:
        """Append a step that occurred at ``now_ms`` on the drift-free reference clock."""
        if len(self.events) >= EVENTS_MAX:
            return
        passed = math.floor(now_ms) - self.now_ms
        if passed > 0 and self.events:
            self.events.append({"kind": "time", "ms": passed})
        self.now_ms = math.floor(now_ms)
        self.events.append({"kind": kind, **fields})

    def waits_ms(self, nonce: str) -> int:
        """Return how long, in real time, the acceptor with the fastest clock reserves the lease for this holder."""
        spans = [v.duration_ms + v.lock_delay_ms for v in self._of(nonce) if v.duration_ms is not None]
        return math.floor(min(spans, default=0) / (1 + self.rho))

    def believes_ms(self, nonce: str) -> int:
        """Return how long a holder with the slowest clock considers its lease valid, in real time and rounded up."""
        rho_ppm = round(self.rho * 1_000_000)
        durations = [v.duration_ms for v in self._of(nonce) if v.duration_ms is not None]
        spans = [validity_ms(d, rho_ppm) / (1 - self.rho) + 1 if self.margin else d for d in durations]
        return math.ceil(max(spans, default=0))

    def _of(self, nonce: str) -> list[Value]:
        return [value for value in self.values.values() if value.nonce == nonce]


@dataclass(frozen=True)
class Verdict:
    """TLC's result for one trace.

    Attributes:
        steps: The number of steps that the model allows.
        total: The number of steps in the trace.
        refused: A description of the first rejected step and its rules, or an empty string.
        kind: The kind of the rejected step.
    """

    steps: int
    total: int
    refused: str = ""
    kind: str = ""

    @property
    def is_allowed(self) -> bool:
        """Whether the model allows the whole trace."""
        return not self.refused


def check(traces: Sequence[Trace], work: Path, timeout_s: float) -> list[Verdict]:
    """Validate all traces in one TLC run.

    Args:
        traces: The traces to validate; at least one.
        work: A directory for the files of this run.
        timeout_s: The time limit for TLC, in seconds.

    Raises:
        ValueError: TLC could not parse the traces or found a violated invariant. The message is its report.
    """
    work.mkdir(parents=True, exist_ok=True)
    writers = [_Writer(trace) for trace in traces]
    body = ",\n".join(writer.text() for writer in writers)
    (work / "TraceData.tla").write_text(
        f"---- MODULE TraceData ----\nEXTENDS Integers\nTraces == <<\n{body}\n>>\n====\n"
    )
    result = tlc.run("Trace", _configuration(writers), work, timeout_s=timeout_s, workers=1)
    if not result.is_complete:
        raise ValueError(result.report)
    reached = [0] * len(traces)
    for which, at in re.findall(r'<<"step", (\d+), (\d+)>>', result.output):
        reached[int(which) - 1] = max(reached[int(which) - 1], int(at))
    return [_verdict(trace, steps) for trace, steps in zip(traces, reached, strict=True)]


def _verdict(trace: Trace, steps: int) -> Verdict:
    total = len(trace.events)
    if steps == total:
        return Verdict(steps, total)
    event = trace.events[steps]
    words = ", ".join(f"{name}: {_short(item)}" for name, item in event.items() if name != "kind")
    text = f"{trace.name}: step {steps + 1} of {total}, {event['kind']} ({words}) breaks {RULES[event['kind']]}"
    return Verdict(steps, total, text, event["kind"])


def _short(item: Any) -> str:
    return f"term {item.term} of {item.nonce[:8] or 'nobody'}" if isinstance(item, Value) else str(item)


class _Writer:
    """Formats a trace as a TLA+ record. Ballots are replaced by their rank, and nonces and members are numbered."""

    def __init__(self, trace: Trace) -> None:
        self.trace = trace
        ballots = {item for event in trace.events for item in event.values() if isinstance(item, Ballot)}
        self.ranks = {ballot: rank for rank, ballot in enumerate(sorted(ballots - {ZERO}), 1)}
        self.ranks[ZERO] = 0
        nonces = {trace.owners.get(ballot, "") for ballot in ballots} | {v.nonce for v in trace.values.values()}
        nonces |= {event["c"] for event in trace.events if "c" in event}
        self.nonces = ["", *sorted(nonces - {""})]
        self.clients = {nonce: number for number, nonce in enumerate(self.nonces)}
        names = sorted({name for members in trace.members for name in members})
        self.members = {name: f'"n{number}"' for number, name in enumerate(names)}

    def text(self) -> str:
        """Return the trace as a TLA+ record."""
        trace = self.trace
        ordered = sorted((ballot for ballot in self.ranks if ballot != ZERO), key=self.ranks.__getitem__)
        nevers = {value.nonce for value in trace.values.values() if value.is_permanent}
        fields = {
            "members": _tuple(f"{{{', '.join(self.members[name] for name in names)}}}" for names in trace.members),
            "floors": _tuple(map(str, trace.floors)),
            "owner": _tuple(str(self._owner(ballot)) for ballot in ordered),
            "waits": _tuple(str(trace.waits_ms(nonce)) for nonce in self.nonces[1:]),
            "believes": _tuple(str(trace.believes_ms(nonce)) for nonce in self.nonces[1:]),
            "never": f"{{{', '.join(str(self.clients[nonce]) for nonce in sorted(nevers))}}}",
            "events": _tuple((self._event(event) for event in trace.events), ",\n"),
        }
        return "[" + ",\n".join(f"{name} |-> {text}" for name, text in fields.items()) + "]"

    def longest_ms(self) -> int:
        """Return the longest lease validity period of any holder in the trace."""
        return max((self.trace.believes_ms(nonce) for nonce in self.nonces[1:]), default=1)

    def _owner(self, ballot: Ballot) -> int:
        if ballot in self.trace.brought_by:
            return -self.ranks[self.trace.brought_by[ballot]]
        return self.clients[self.trace.owners.get(ballot, "")]

    def _event(self, event: Event) -> str:
        return "[" + ", ".join(f"{name} |-> {self._term(name, item)}" for name, item in event.items()) + "]"

    def _term(self, name: str, item: Any) -> str:
        if name == "a":
            return self.members[item]
        if name == "c":
            return str(self.clients[item])
        if isinstance(item, Ballot):
            return str(self.ranks[item])
        if isinstance(item, Value) or item is None:
            holder, term = (self.clients[item.nonce], item.term) if item is not None else (0, 0)
            return f"[h |-> {holder}, t |-> {term}]"
        return str(item) if isinstance(item, int) else f'"{item}"'


def _tuple(items: Any, separator: str = ", ") -> str:
    return "<<" + separator.join(items) + ">>"


def _configuration(writers: Sequence[_Writer]) -> str:
    members = "{" + ", ".join(f'"n{number}"' for number in range(max(len(w.members) for w in writers))) + "}"
    clients = "{" + ", ".join(map(str, range(1, max(2, *(len(w.nonces) for w in writers))))) + "}"
    constants = {
        "Old": members,
        "Mid": members,
        "New": members,
        "Epochs": max(len(writer.trace.members) for writer in writers),
        "Floor": 1,
        "Clients": clients,
        "NeverClients": "{}",
        "MaxB": max(1, *(len(writer.ranks) - 1 for writer in writers)),
        "Duration": max(1, *(writer.longest_ms() for writer in writers)),
        "Skew": 0,
        "Margin": 0,
        "Block": 1,
        "Holders": clients,
        "Steps": '{"tick", "restart", "repeat", "renew", "release", "vacate", "handover", '
        '"page", "interrupt", "learn", "undrop"}',
        "Mut": "{}",
    }
    replaced = ("Owner", "IsNever", "GuardOf", "BeliefOf", "MembersOf", "FloorOf", "Compacts")
    lines = ["SPECIFICATION TraceSpec", "INVARIANT Belief Agreement", "CONSTANTS"]
    lines += [f"    {name} <- Trace{name}" for name in replaced]
    lines += [f"    {name} = {value}" for name, value in constants.items()]
    return "\n".join(lines) + "\n"
