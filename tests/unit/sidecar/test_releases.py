"""Tests which candidate a sidecar chooses as its successor."""

import pytest

from leaderlease.sidecar.releases import choose_successor


@pytest.mark.parametrize(
    ("preference", "identity", "candidates", "chosen"),
    [
        ("none", "app-1-a", ("app-2-b",), ""),
        ("newest-replicaset", "app-old-a", ("app-old-b", "app-new-c", "app-new-d"), "app-new-c"),
        ("newest-replicaset", "app-old-a", ("app-old-b",), ""),
        ("newest-replicaset", "app-old-a", ("other-new-b",), ""),
        ("newest-replicaset", "alice", ("app-new-b",), ""),
        ("lowest-ordinal", "db-0", ("db-10", "db-2", "db-0"), "db-2"),
        ("lowest-ordinal", "db-0", ("alice",), ""),
        ("lowest-ordinal", "db-0", (), ""),
        ("lowest-ordinal", "my-db-0", ("my-db-2", "my-db-1"), "my-db-1"),
        ("newest-replicaset", "my-app-old-a", ("my-job-new-b", "my-app-new-c"), "my-app-new-c"),
    ],
)
def test_successor_is_chosen_according_to_the_preference_policy(
    preference: str, identity: str, candidates: tuple[str, ...], chosen: str
) -> None:
    assert choose_successor(preference, identity, candidates) == chosen
