"""Formats the trace of a run: one line per message, with its sender and receiver."""

import re
from collections.abc import Collection
from typing import Any

from leaderlease.wire.codec import CLIENT, NODE, PEER
from simulation.sim.engine import Engine

_SHORTER = tuple(
    (re.compile(pattern), short)
    for pattern, short in (
        (r"Ballot\(counter=0, member='', incarnation=0\)", "none"),
        (r"Ballot\(counter=(\d+), member='0*(\d)-member', incarnation=(\d+)\)", r"\1.n\2.\3"),
        (r"Ballot\(counter=(\d+), member='', incarnation=\d+\)", r"up to \1"),
        (r"'?\b([0-9a-f]{8})[0-9a-f]{24}'?", r"\1"),
        (r"\b([0-9a-f]{8})-[0-9a-f-]{27}", r"\1"),
        (r"Member\(uuid='(\w+)', name='(\w+)', address='[\w/]+'\)", r"\2/\1"),
        (r"Holder\(name='(\w*)', pod_uid='', nonce=(\w+)\)", r"\1/\2"),
        (r", lock_delay_ms=0|, acquired_at_ms=\d+|, body=b''|epoch=\d+, |, seen=\(\)|, \w+=''|, \w+_ms=0\b", ""),
        (r"Value\(term=(\d+), holder=([^,]+), duration_ms=(\w+)\)", r"(term \1, \2, \3 ms)"),
        (r"member='0*(\d)-member', incarnation=(\d+)", r"n\1.\2"),
    )
)
LINE_MAX = 260


def _short(message: Any) -> str:
    """Format a message on one line, with ballots as counter.member.incarnation and nonces abbreviated."""
    text = repr(message)
    for pattern, short in _SHORTER:
        text = pattern.sub(short, text)
    return text if len(text) < LINE_MAX else text[: LINE_MAX - 3] + "..."


def show_write(engine: Engine, nodes: Collection[str], end: Any, data: bytes) -> None:
    """Add the messages of one network write to the trace.

    Args:
        engine: Provides the time and receives the trace lines.
        nodes: Names of the processes that are nodes.
        end: The sending end of the connection.
        data: The encoded frames.
    """
    reader = PEER if end.is_peers else CLIENT if end.process.name in nodes else NODE
    for message in reader.decoder().feed(data):
        if type(message).__name__ not in ("Ping", "Pong"):
            assert engine.trace is not None
            engine.trace(f"{engine.now:13.3f} {end.process.name:5} -> {end.other.process.name:4} {_short(message)}")
