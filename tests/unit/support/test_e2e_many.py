"""Conversion of the journals of many SDK clients into reigns, and the checks on them."""

import json
from pathlib import Path

import pytest

from e2e.harness.many import LEASES, Crowd
from support.checkers.history import Violation


def write(folder: Path, *events: tuple[float, str, str, float]) -> Crowd:
    """Write a process's event log. Each event is a tuple of timestamp, kind, nonce and expiry time."""
    with (folder / "crowd-0.uid.7.jsonl").open("w") as file:
        for at, kind, nonce, until in events:
            fields = {"at_ms": at, "kind": kind, "lease": "shop/l0", "nonce": nonce, "term": 1, "until_ms": until}
            file.write(json.dumps(fields) + "\n")
    return Crowd("shop", folder)


def test_reign_ends_with_a_release_a_loss_or_the_expiry_of_a_killed_holder(tmp_path: Path) -> None:
    """A holder that gives up its lease voluntarily logs an ``UNBELIEVE`` event whose ``until_ms`` is 0."""
    released = ((0, "believe", "n1", 2_937), (500, "unbelieve", "n1", 0))
    lost = ((1_000, "believe", "n2", 3_937), (1_500, "renewed", "n2", 4_437), (3_500, "unbelieve", "n2", 3_500))
    killed = (5_000, "believe", "n3", 7_937)
    found = [(one.uid, one.until_ms, one.is_lost) for one in write(tmp_path, *released, *lost, killed).reigns()]
    assert found == [("uid", 500, False), ("uid", 3_500, True), ("uid", 7_937, False)]


def test_two_clients_of_one_pod_must_not_share_a_term(tmp_path: Path) -> None:
    crowd = write(tmp_path, (0, "believe", "n1", 3_000), (3_000, "believe", "n2", 6_000))
    with pytest.raises(Violation, match="term 1"):
        crowd.check()


def test_renewal_after_the_holder_has_stopped_is_detected(tmp_path: Path) -> None:
    crowd = write(tmp_path, (0, "believe", "n1", 3_000), (500, "unbelieve", "n1", 500), (600, "renewed", "n1", 3_500))
    with pytest.raises(Violation, match="again"):
        crowd.check()


def test_lease_is_neglected_until_it_is_granted_or_renewed_after_the_cutoff_time(tmp_path: Path) -> None:
    crowd = write(tmp_path, (0, "believe", "n1", 3_000), (500, "renewed", "n1", 3_500), (900, "unbelieve", "n1", 0))
    assert len(crowd.neglected(499)) == LEASES - 1
    assert len(crowd.neglected(500)) == LEASES
