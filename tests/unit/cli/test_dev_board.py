"""The lease table that `leaderlease dev` shows in a terminal."""

import io

import pytest
from rich.console import Console

from leaderlease.cli.dev_board import table_of
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo


@pytest.mark.parametrize("width", [80, 100, 200])
def test_long_names_are_truncated_so_all_columns_stay_visible(width: int) -> None:
    holder = Holder("p" * 60, "", "0" * 32)
    info = LeaseInfo(f"{'n' * 63}/{'a' * 63}", "held", holder, 123_456, 3_000, 2_000, 0, ("q" * 60,))
    console = Console(width=width, file=io.StringIO())
    console.print(table_of([info], 5, width))
    assert isinstance(console.file, io.StringIO)
    head, row = console.file.getvalue().splitlines()
    assert head.split() == ["LEASE", "LEADER", "TERM", "REMAINING", "CANDIDATES"]
    assert " 123456 " in row
    assert " 2.0 s " in row


def test_lease_table_preserves_pod_name_suffixes_and_literal_brackets() -> None:
    holder = Holder("billing-worker-7d9f8c6b5d-x2k40", "", "0" * 32)
    console = Console(width=80, file=io.StringIO())
    console.print(table_of([LeaseInfo("shop/billing", "held", holder, 1, 3_000, 2_000, 0, ("[/b]",))], 5, 80))
    assert "x2k40 " in console.file.getvalue()
    assert "[/b]" in console.file.getvalue()
