"""Computing leaderless periods from client journals in the end-to-end tests that run many clients."""

import json
from pathlib import Path

from e2e.harness.many import LEASES, Crowd, Gap

LEASE = "shop/l0"


def write(folder: Path, name: str, *events: tuple[float, str, str, float]) -> None:
    """Write a process's event log. Each event is a tuple of timestamp, kind, nonce and expiry time."""
    with (folder / f"{name}.jsonl").open("w") as file:
        for at, kind, nonce, until in events:
            fields = {"at_ms": at, "kind": kind, "lease": LEASE, "nonce": nonce, "term": 1, "until_ms": until}
            file.write(json.dumps(fields) + "\n")


def gaps(folder: Path, since_ms: float, until_ms: float) -> list[Gap]:
    """Return the periods in which the lease had no holder."""
    return Crowd("shop", folder).gaps(since_ms, until_ms)[LEASE]


def test_voluntary_release_is_not_counted_as_a_lost_lease(tmp_path: Path) -> None:
    """A holder that gives up its lease voluntarily logs an ``UNBELIEVE`` event whose ``until_ms`` is 0."""
    write(tmp_path, "a", (0, "believe", "n1", 3_000), (500, "renewed", "n1", 3_500), (1_000, "unbelieve", "n1", 0))
    write(tmp_path, "b", (1_200, "believe", "n2", 4_200), (1_700, "renewed", "n2", 9_000))
    assert gaps(tmp_path, 0, 2_000) == [Gap(200, False)]


def test_lease_is_counted_as_lost_when_its_holder_is_forced_to_stop(tmp_path: Path) -> None:
    """A renewal that is logged after the holder stopped does not shorten the time without a leader."""
    write(
        tmp_path,
        "a",
        (0, "believe", "n1", 3_000),
        (2_000, "unbelieve", "n1", 2_000),
        (2_100, "renewed", "n1", 5_000),
    )
    write(tmp_path, "b", (3_000, "believe", "n2", 9_000), (8_000, "renewed", "n2", 12_000))
    assert gaps(tmp_path, 0, 8_000) == [Gap(1_000, True)]


def test_dead_process_counts_as_holder_only_until_its_last_log_line(tmp_path: Path) -> None:
    write(tmp_path, "a", (0, "believe", "n1", 3_000), (1_000, "renewed", "n1", 4_000))
    write(tmp_path, "b", (4_100, "believe", "n2", 9_000), (8_000, "renewed", "n2", 12_000))
    assert gaps(tmp_path, 0, 8_000) == [Gap(3_100, True)]


def test_lease_is_reported_if_it_has_had_no_holder_since_the_cutoff_time(tmp_path: Path) -> None:
    """A lease is not reported if it was held for even one millisecond after the cutoff time."""
    write(tmp_path, "a", (0, "believe", "n1", 3_000))
    crowd = Crowd("shop", tmp_path)
    assert len(crowd.neglected(2_999)) == LEASES - 1
    assert len(crowd.neglected(3_000)) == LEASES


def test_lease_counts_as_held_until_it_is_released_or_its_renew_deadline_passes(tmp_path: Path) -> None:
    released = ((0, "believe", "n1", 2_937), (500, "unbelieve", "n1", 0))
    lost = ((1_000, "believe", "n2", 3_937), (1_500, "renewed", "n2", 4_437), (9_000, "unbelieve", "n2", 9_000))
    write(tmp_path, "crowd-0.uid.7", *released, *lost)
    found = [(one.holder, round(one.until_ms), one.is_lost) for one in Crowd("shop", tmp_path).holdings()]
    assert found == [("uid", 500, False), ("uid", 3_500, True)]
