"""The checker for unmodified programs reads client-go's log, and finds reigns that overlap."""

from datetime import UTC, datetime

from e2e.harness.reigns import Reign, acquired_at, overlaps

RUNTIME = b"2026-03-04T05:06:09.5Z stderr F "


def test_reign_begins_at_the_time_of_the_process_not_of_the_runtime() -> None:
    line = RUNTIME + b"I0304 05:06:07.250000       1 leaderelection.go:271] successfully acquired lease a/b\n"
    assert acquired_at(line) == datetime(2026, 3, 4, 5, 6, 7, 250_000, UTC).timestamp()


def test_attempt_begins_no_reign() -> None:
    line = RUNTIME + b"I0304 05:06:07.250000       1 leaderelection.go:257] attempting to acquire leader lease a/b\n"
    assert acquired_at(line) is None


def test_reigns_overlap_across_both_sides_and_while_one_has_not_ended() -> None:
    old = Reign("old", "1", has_endpoint=False, since=0, until=10)
    new = Reign("new", "2", has_endpoint=True, since=10)
    assert overlaps([old, new]) == []
    for since, other in ((9, old), (20, new)):
        third = Reign("third", "3", has_endpoint=True, since=since, until=since + 0.5)
        assert overlaps([old, new, third]) == [(other, third)]
