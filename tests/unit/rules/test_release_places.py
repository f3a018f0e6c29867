"""Tests that the protocol lists each place that can release a lease or set a timer, and that no view is among them."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
SOURCE = ROOT / "operator" / "leaderlease"
RELEASES = {
    "Release",
    "StopTimers",
    "PendingRelease",
    "Vacate",
    "Transfer",
    "ReleaseRequested",
    "release_tenure",
    "release_value",
}


def _releases_or_sets_a_timer(node: ast.AST) -> bool:
    if isinstance(node, ast.Call):
        return ast.unparse(node.func).rpartition(".")[2] in RELEASES
    return isinstance(node, ast.Attribute) and node.attr == "expires_ms" and isinstance(node.ctx, ast.Store)


def _places(*folders: str) -> set[str]:
    found = set()
    for path in (path for folder in folders for path in (SOURCE / folder).rglob("*.py")):
        for top in ast.parse(path.read_text()).body:
            owner, members = (f"{top.name}.", top.body) if isinstance(top, ast.ClassDef) else ("", [top])
            functions = (one for one in members if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef))
            found |= {owner + one.name for one in functions if any(map(_releases_or_sets_a_timer, ast.walk(one)))}
    return found


def test_protocol_gives_the_proof_of_every_place_that_releases_a_lease_or_sets_a_timer() -> None:
    section = (
        (ROOT / "docs" / "internals" / "protocol.md").read_text().split("### What ends a timer\n")[1].split("\n### ")[0]
    )
    cells = [row.split("|")[1] for row in section.splitlines() if row.startswith("| `")]
    assert {name for cell in cells for name in re.findall(r"`([\w.]+)`", cell)} == _places("node", "paxos")


def test_code_that_can_read_a_view_releases_nothing() -> None:
    assert _places("node/engine/views", "node/engine/requests") == set()
