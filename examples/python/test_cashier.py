"""Tests the leader code of cashier.py against a real node. Put both into one folder: pytest test_cashier.py"""

from collections.abc import Iterator
from unittest.mock import patch

import cashier
import pytest

from leaderlease import blocking
from leaderlease.testing import Quorum


@pytest.fixture
def client() -> Iterator[blocking.Client]:
    """Start a quorum of one node, and connect to it."""
    with Quorum(), blocking.connect() as connected:
        yield connected


def test_work_ends_when_asked_to_step_down(client: blocking.Client) -> None:
    """The request arrives during a write, as it can in a rollout."""
    lease = client.acquire("test/step-down", "alice", duration="1m")
    with patch("cashier.write", side_effect=lambda _: client.step_down(lease.name)) as write:
        cashier.work(lease)
    write.assert_called_with(lease.term)


def test_nothing_is_written_after_the_lease_is_lost(client: blocking.Client) -> None:
    """The lease is lost during the first write, as it can be when the network fails."""
    lease = client.acquire("test/loss", "alice", duration="1m")
    with patch("cashier.write", side_effect=lambda _: client.let_expire(lease)) as write:
        cashier.work(lease)
    write.assert_called_once_with(lease.term)
