"""The checkers read logs that are still being written. A handover between two reads must not look like an overlap."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from e2e.harness.journal import Journal
from e2e.harness.many import Crowd
from support.checkers.belief import check_belief
from support.checkers.history import Violation, read_history

LEASE = "shop/l0"


def event(holder: str, at_ms: float, term: int, *, leads: bool) -> dict[str, Any]:
    """Return a line of a client's log."""
    kind, until_ms = ("believe", at_ms + 3_000) if leads else ("unbelieve", 0)
    return {"at_ms": at_ms, "kind": kind, "lease": LEASE, "nonce": holder, "term": term, "until_ms": until_ms}


def answer(holder: str, at_ms: float, term: int, *, leads: bool) -> dict[str, Any]:
    """Return a line of an application's journal."""
    who = {"pod": holder, "uid": holder, "node": "node-1", "lease": LEASE, "term": term}
    return {**who, "kind": "answer", "at": at_ms, "believes": leads, "until": at_ms + 3_000 if leads else None}


@pytest.mark.parametrize("stops", [True, False])
@pytest.mark.parametrize(
    ("line", "check"),
    [
        pytest.param(event, lambda folder: check_belief(read_history(sorted(folder.iterdir()))), id="processes"),
        pytest.param(event, lambda folder: Crowd("shop", folder).check(), id="crowd"),
        pytest.param(answer, lambda folder: Journal(folder).check(), id="journal"),
    ],
)
def test_handover_while_logs_are_being_read_is_not_mistaken_for_overlap(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: Callable[..., Any], check: Callable[[Path], Any], stops: bool
) -> None:
    first, second = tmp_path / "a.jsonl", tmp_path / "b.jsonl"
    first.write_text(json.dumps(line("a", 0, 1, leads=True)) + "\n")
    second.touch()
    pending = [(first, line("a", 100, 1, leads=False))] if stops else []
    pending.append((second, line("b", 120, 2, leads=True)))
    really_open = Path.open

    def hand_over_and_open(path: Path, *arguments: Any, **options: Any) -> Any:
        while path == second and pending:
            log, fields = pending.pop(0)
            with really_open(log, "a") as file:
                file.write(json.dumps(fields) + "\n")
        return really_open(path, *arguments, **options)

    monkeypatch.setattr(Path, "open", hand_over_and_open)
    if stops:
        check(tmp_path)
    else:
        with pytest.raises(Violation, match="both a"):
            check(tmp_path)
    assert not pending
