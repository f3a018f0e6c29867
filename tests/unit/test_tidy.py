"""Tests for project conventions that the linters do not enforce."""

import ast
import re

from support.manual import DOCS, ROOT

SOURCE = ROOT / "operator" / "leaderlease"


def test_source_root_is_not_a_package() -> None:
    """operator/__init__.py would shadow the stdlib module `operator` and break Python itself."""
    assert not (ROOT / "operator" / "__init__.py").exists()


def test_source_cites_only_rules_that_the_protocol_has() -> None:
    label = re.compile(r"(?<=[( ])[FHKLPRS]\d\d?(?=[),])|\b[Rr]ule \d")
    known = set(re.findall(r"\w+", (DOCS / "internals" / "protocol.md").read_text()))
    cited = {(path.name, one) for path in SOURCE.rglob("*.py") for one in label.findall(path.read_text())}
    assert cited
    assert {(name, one) for name, one in cited if one not in known} == set()


def test_ten_files_of_the_design_open_without_a_rule_number() -> None:
    """A newcomer reads these files first, and does not know the rules yet."""
    files = re.findall(r"(?m)^\| \d+ \| `(\S+\.py)` \|", (DOCS / "internals" / "design.md").read_text())
    assert len(files) == 10
    for file in files:
        opening = ast.get_docstring(ast.parse((SOURCE / file).read_text()))
        assert opening, file
        assert re.findall(r"\b[A-Z]\d\d?\b", opening) == [], file


def test_files_that_the_manual_names_for_developers_exist() -> None:
    text = "".join(
        page.read_text()
        for page in (DOCS / "internals" / "design.md", DOCS / "internals" / "protocol.md", ROOT / "CONTRIBUTING.md")
    )
    named = set(re.findall(r"`(\w+/[\w/]+\.py)`", text)) - {"operator/__init__.py"}
    assert named
    assert {path for path in named if not (SOURCE / path).exists() and not (ROOT / path).exists()} == set()
