"""Tests for the event history that lets a client resume an event stream."""

from leaderlease.sidecar.api.feed import HISTORY_MAX, Entry, Feed, event_id, parse_event_id

A, B = "shop/a", "shop/b"


def _feed(*entries: tuple[str, int, str]) -> Feed:
    feed = Feed([A, B])
    for lease, term, kind in entries:
        feed.publish(Entry(lease, term, kind, b"{}"))
    return feed


def test_missed_events_are_replayed_in_order() -> None:
    """The replay starts just after the ``acquired`` event of the last term that the reader saw."""
    feed = _feed((A, 1, "acquired"), (B, 4, "acquired"), (A, 1, "released"), (A, 2, "acquired"))
    missed, gaps = feed.missed({A: 1})
    assert [(entry.term, entry.kind) for entry in missed] == [(1, "released"), (2, "acquired")]
    assert not gaps


def test_events_missing_from_history_are_reported_as_gap() -> None:
    feed = _feed(*((A, term, "acquired") for term in range(1, HISTORY_MAX + 11)))
    assert feed.missed({A: 5})[1] == {A}
    assert feed.missed({A: 10})[1] == set()
    assert _feed((B, 9, "acquired")).missed({B: 3})[1] == {B}
    assert _feed((B, 9, "acquired")).missed({B: 8})[1] == set()


def test_event_ids_round_trip() -> None:
    assert (event_id({A: 7}), event_id({A: 7, B: 3})) == ("7", "a=7,b=3")
    assert parse_event_id("7", [A]) == {A: 7}
    assert parse_event_id("a=7,b=3", [A, B]) == {A: 7, B: 3}
    assert parse_event_id("a=7", [A]) == {A: 7}
