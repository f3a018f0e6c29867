"""A directed mutant removes one rule from the source code, and names the tests that must notice it."""

import re
from functools import cache
from pathlib import Path
from typing import NamedTuple

from simulation.mutants.places import Place, occurrences, replaced
from simulation.mutants.stale import undefined_names

TESTS = Path(__file__).resolve().parents[2]
LEVELS = ("unit", "simulation", "integration")
"""The levels whose tests need nothing but Python."""
TEST_NAME = re.compile(r"^(?:async )?def (test_\w+)", re.MULTILINE)


class Mutant(NamedTuple):
    """A source code mutation that disables one rule.

    Attributes:
        name: A description of the bug that the mutant introduces.
        rule: The numbers of the affected rules and holes in ``docs/internals/protocol.md``, if it has any.
        place: The qualified name of the mutated function, class or constant, in any file of the package.
        old: The code to replace, which must occur exactly once in ``place``. Line breaks, indentation and comments are
            ignored.
        new: The replacement, indented like ``old``.
        tests: The names of test functions in any file of ``LEVELS``, or of single cases, as in ``test_name[case]``.
            At least one of them must fail in a case that CI runs. Prefer unit tests, because they are quick.
    """

    name: str
    rule: str
    place: str
    old: str
    new: str
    tests: tuple[str, ...]

    def node_ids(self) -> list[str]:
        """Return the pytest node IDs of the tests.

        Raises:
            ValueError: A name does not belong to exactly one test function.
        """
        found = []
        for test in self.tests:
            files = _files_of_tests().get(test.partition("[")[0], [])
            if len(files) != 1:
                raise ValueError(f"{len(files)} tests are called {test}")
            found.append(f"{files[0]}::{test}")
        return found

    def files(self, source: Path) -> set[Path]:
        """Return the source file that the mutant changes, and the files of its tests."""
        return {self.located(source).path, *(Path(test.partition("::")[0]) for test in self.node_ids())}

    def slow_tests(self) -> list[str]:
        """Return the tests that are marked slow as a whole. Only a run shows whether a single case is."""
        return [test for test in self.tests if test.partition("[")[0] in _slow_tests()]

    def located(self, source: Path) -> Place:
        """Return where ``old`` is.

        Raises:
            ValueError: It does not occur exactly once.
        """
        found = occurrences(source, self.place, self.old)
        if len(found) != 1:
            raise ValueError(f"its code occurs {len(found)} times in {self.place}")
        return found[0]

    def applied(self, source: Path) -> tuple[Path, str]:
        """Return the path and the mutated text of the file that this mutant applies to.

        Raises:
            ValueError: ``old`` does not occur exactly once, or ``new`` is not valid code in its place.
        """
        place = self.located(source)
        text = replaced(place, self.old, self.new)
        try:
            undefined = undefined_names(text)
        except SyntaxError as error:
            raise ValueError(f"its replacement in {self.place} has a syntax error: {error.msg}") from None
        if undefined:
            raise ValueError(f"its replacement in {self.place} uses undefined names: {', '.join(sorted(undefined))}")
        return place.path, text


@cache
def _test_files() -> dict[Path, str]:
    return {path: path.read_text() for level in LEVELS for path in (TESTS / level).rglob("test_*.py")}


@cache
def _files_of_tests() -> dict[str, list[Path]]:
    files: dict[str, list[Path]] = {}
    for path, text in _test_files().items():
        for name in TEST_NAME.findall(text):
            files.setdefault(name, []).append(path)
    return files


@cache
def _slow_tests() -> set[str]:
    """Read the marks from the text, because collecting the tests takes a minute."""
    names: set[str] = set()
    for text in _test_files().values():
        is_slow_file = re.search(r"\npytestmark = .*mark\.slow", text)
        for definition in text.split("\n\n\n"):
            if is_slow_file or "@pytest.mark.slow" in definition:
                names.update(TEST_NAME.findall(definition))
    return names
