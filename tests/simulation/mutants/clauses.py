"""Update the mutants listed for each protocol rule in ``rules/README.md``: ``python clauses.py``."""

import re
import sys
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2]
README = TESTS / "unit" / "rules" / "README.md"
ROW = re.compile(r"^(\| (R\d[a-z]|S\d+|[KV]\d|L\d+) \| [^|]+ \|).*$", re.MULTILINE)

sys.path.insert(0, str(TESTS))
from simulation.mutants.patches import MUTANTS  # noqa: E402  (after the path is set)


def rendered(text: str) -> str:
    """Return the README text with an up-to-date list of mutants for each clause of the protocol rules."""

    def row(found: re.Match[str]) -> str:
        names = [mutant.name for mutant in MUTANTS if found[2] in mutant.rule.split()]
        return f"{found[1]} {'; '.join(names)} |"

    return ROW.sub(row, text)


if __name__ == "__main__":
    README.write_text(rendered(README.read_text()))
