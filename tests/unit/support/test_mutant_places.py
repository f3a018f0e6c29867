"""A mutant still applies after its function is moved to another file or reformatted."""

from pathlib import Path

import pytest

from simulation.mutants.mutant import Mutant

OLD = "if a and (b, c):\n    refuse()"
NEW = "if a:\n    pass\n    refuse()"
MUTANT = Mutant("no guard", "R1", "Acceptor.prepare", OLD, NEW, ())
CODE = """
from somewhere import a, b, c, lock, refuse

class Acceptor:
    def other(self):
        if a and (b, c):
            refuse()

    def prepare(self):
        with lock:
            if a and (
                b,  # a comment
                c,
            ):
                refuse()
            return 1
"""


def test_mutant_applies_to_moved_and_reformatted_function(tmp_path: Path) -> None:
    """Matching ignores line breaks, comments, indentation and trailing commas. The replacement is reindented."""
    (tmp_path / "other.py").write_text("class Acceptor2: pass\n")
    (tmp_path / "moved.py").write_text(CODE)
    path, text = MUTANT.applied(tmp_path)
    assert path == tmp_path / "moved.py"
    before, lock, _ = CODE.partition("        with lock:\n")
    changed = ("            if a:", "                pass", "                refuse()", "            return 1", "")
    assert text == before + lock + "\n".join(changed)


@pytest.mark.parametrize("text", ["", CODE + CODE.replace("with lock", "if True"), CODE.replace("b,", "d,")])
def test_mutant_is_rejected_unless_its_code_matches_exactly_once(tmp_path: Path, text: str) -> None:
    """A mutant that changes no code, or the wrong code, would prove nothing."""
    (tmp_path / "one.py").write_text(text)
    with pytest.raises(ValueError, match=r"Acceptor\.prepare"):
        MUTANT.applied(tmp_path)
