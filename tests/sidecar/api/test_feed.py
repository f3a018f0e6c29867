"""Tests the event history from which a stream resumes."""

from leaderlease.sidecar.api.feed import HISTORY_MAX, Entry, Feed, event_id, parse_event_id

A, B = "shop/a", "shop/b"


def _feed(*entries: tuple[str, int, str]) -> Feed:
    feed = Feed([A, B])
    for lease, term, kind in entries:
        feed.publish(Entry(lease, term, kind, b"{}"))
    return feed


def test_missed_events_come_in_order() -> None:
    """Everything after the last term that was seen, and of that term everything but its beginning."""
    feed = _feed((A, 1, "acquired"), (B, 4, "acquired"), (A, 1, "released"), (A, 2, "acquired"))
    missed, gaps = feed.missed({A: 1})
    assert [(entry.term, entry.kind) for entry in missed] == [(1, "released"), (2, "acquired")]
    assert not gaps


def test_forgotten_events_are_a_gap() -> None:
    """What the history does not hold any more, or never held, is told."""
    feed = _feed(*((A, term, "acquired") for term in range(1, HISTORY_MAX + 11)))
    assert feed.missed({A: 5})[1] == {A}
    assert feed.missed({A: 10})[1] == set()
    assert _feed((B, 9, "acquired")).missed({B: 3})[1] == {B}
    assert _feed((B, 9, "acquired")).missed({B: 8})[1] == set()


def test_ids_are_read_as_they_are_written() -> None:
    """One lease: the term alone. Several: the term of each."""
    assert (event_id({A: 7}), event_id({A: 7, B: 3})) == ("7", "a=7,b=3")
    assert parse_event_id("7", [A]) == {A: 7}
    assert parse_event_id("a=7,b=3", [A, B]) == {A: 7, B: 3}
    assert parse_event_id("a=7", [A]) == {A: 7}
