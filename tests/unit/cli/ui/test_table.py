"""The table of leases, and the batches that bring a tab up to date."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.bounds import TERM_MAX
from leaderlease.cli.ui import table as module
from leaderlease.cli.ui.table import BATCH_ROWS_MAX, Batch, LeaseTable, Row

NAMES = st.sampled_from("abcdef")
STEPS = st.lists(st.tuples(st.sampled_from(["put", "put", "remove", "poll"]), NAMES, st.integers(0, 2)), max_size=60)


def apply(batch: Batch, rows: dict[str, Row]) -> dict[str, Row]:
    kept = {} if batch.is_first else {name: row for name, row in rows.items() if name not in batch.removed}
    return kept | {row.name: row for row in batch.rows}


@given(STEPS)
def test_tab_has_the_rows_of_the_table_after_its_last_batch(steps: list[tuple[str, str, int]]) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, "BATCH_ROWS_MAX", 2)
        patch.setattr(module, "REMOVED_MAX", 1)
        table, rows, cursor = LeaseTable(), {}, ""
        for step, name, term in [*steps, *[("poll", "", 0)] * 4]:
            if step == "put":
                table.put(Row(name, term=term))
            elif step == "remove" and name in table.rows:
                table.remove(name)
            elif step == "poll":
                batch = table.after(cursor)
                rows, cursor = apply(batch, rows), batch.cursor
                assert batch.has_more or rows == table.rows
        assert rows == table.rows


def test_batch_is_bounded_and_later_ones_have_only_the_changes() -> None:
    table = LeaseTable()
    for number in range(BATCH_ROWS_MAX + 1):
        table.put(Row(f"shop/{number}"))
    first = table.after("")
    second = table.after(first.cursor)
    assert [(len(one.rows), one.has_more) for one in (first, second)] == [(BATCH_ROWS_MAX, True), (1, False)]
    table.put(Row("shop/1"))
    table.put(Row("shop/2", "alice", 1))
    assert table.after(second.cursor).rows == [Row("shop/2", "alice", 1)]


def test_cursor_of_another_server_or_any_other_text_starts_again() -> None:
    table = LeaseTable()
    table.put(Row("shop/billing"))
    own = table.after("").cursor
    for cursor in (LeaseTable().after("").cursor, "-", f"{own}x", own + "9" * 5_000, f"{own[:-1]}²"):
        batch = table.after(cursor)
        assert (batch.is_first, batch.rows) == (True, [Row("shop/billing")])


def test_full_table_leaves_out_new_leases_but_updates_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "LEASES_MAX", 1)
    table = LeaseTable()
    for row in (Row("shop/a"), Row("shop/b"), Row("shop/a", "alice", 1)):
        table.put(row)
    assert table.rows == {"shop/a": Row("shop/a", "alice", 1)}


def test_every_term_is_exact_in_javascript() -> None:
    assert TERM_MAX < 2**53
