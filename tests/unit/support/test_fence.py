"""The resource with which tests check fencing."""

from pathlib import Path

from support.checkers.history import read_history
from support.fence import FencedResource


def test_write_that_a_killed_process_left_incomplete_does_not_count(tmp_path: Path) -> None:
    path = tmp_path / "writes.jsonl"
    resource = FencedResource(path, "shop/billing")
    assert resource.put("a", 2)
    with path.open("a") as file:
        file.write('{"at_ms": 1.5, "kind": "wri')
    assert not resource.put("b", 1)
    assert resource.put("c", 3)
    assert [event.term for event in read_history([path])] == [2, 3]
