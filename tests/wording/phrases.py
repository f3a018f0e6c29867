"""Refuse phrases that people have to read twice: ``make lint`` runs this over everything that they read.

Rule 1: a phrase is found across line breaks, quotes and comment signs, because texts are wrapped.
Rule 2: each phrase names its plain form. To refuse another phrase, add it to ``PHRASES`` and reword what is found.
"""

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
READ: Final = ("operator", "charts", "manifests", "examples", "bench", "docs", "Dockerfile", "Makefile", ":(glob)*.*")
"""Files and folders of which git lists the files to check."""
SKIPPED: Final = (".svg", ".ipynb", "/dashboard.json")
GAP: Final = r"""(?:[\s#"'`*]|f(?="))+"""
"""What may stand for a blank in a phrase: a line break with the quotes or the comment sign around it."""

PHRASES: Final = {
    "unless told": "default: X",
    r"(?:is|are|was|were) no (?!longer|more|less|such)[a-z]+": "is not a valid X",
    "whoever": "the holder, the caller, the client that",
    "who (?:holds|waits|asks) (?:can|gets|goes|has|is|keeps|may|must|stops)": "the holder, the candidate, the caller",
    "who (?:wants|reads|verifies|does not)": "the reader, callers that",
    r"for who (?!in\b)": "for callers that",
    r"(?:lets?|letting) go\b": "releases, expires, exits",
    "anew": "again, recreated",
    "for ever": "permanently, indefinitely",
    "without (?:an )?end": "permanent",
    "likewise": "the noun once more",
    "by way of": "through",
    "(?:takes?|taking|took) note": "records",
    "told of": "is called with, is notified of",
    "all the same": "anyway, still",
    "in an orderly way": "cleanly, gracefully",
    "ends with what": "and lists what",
    "tells why": "explains why",
    "a name for people": "the name is for display only",
    "nobody's clock": "does not depend on any clock",
    "nobody new": "no new holder",
    "from the next [a-z]+ on": "takes effect with the next X",
    "hints? with an age": "may be stale",
    "Ctrl-C ends": "press Ctrl-C to stop",
    "(?:is|are) there all the time": "stays available",
    "were printed: those": "the output is from a real run",
    "without what": "the read-only endpoints",
    "leads on": "keeps the lease",
    "the least that": "the minimum is X",
    "takes? (?:it|(?:that|the|this) disk) for": "treats as",
    "without hands": "automatically",
    "go(?:es)? on": "continues, keeps the lease",
    "tells? whether": "return whether",
    "how the nodes are(?=:)": "check the nodes",
    "survives? no failure": "tolerates no failures",
    "order to stop and SIGTERM": "delay before SIGTERM",
    "somebody knocks": "an unauthorized client connects",
    "mends? (?:itself|themselves)": "recovers automatically",
    "must be swapped in": "cannot rejoin as the old one",
    "(?:is|are) everybody's": "must not be sent in cleartext",
    "speaks none": "does not use X",
    "[0-9]+ was here": "has restarted as X",
    "held on by": "still held by",
    "given back": "released",
}
"""What is refused, as a regular expression in which a blank is a ``GAP``, and its plain form."""

_ANY: Final = re.compile(
    "|".join(rf"\b(?<!there )(?P<p{i}>{phrase.replace(' ', GAP)})\b" for i, phrase in enumerate(PHRASES)), re.IGNORECASE
)


def refused(text: str) -> Iterator[tuple[int, str, str]]:
    """Yield (line, phrase, plain form) of each refused phrase of a text."""
    plain = tuple(PHRASES.values())
    for found in _ANY.finditer(text):
        assert found.lastgroup
        yield text.count("\n", 0, found.start()) + 1, " ".join(found[0].split()), plain[int(found.lastgroup[1:])]


def files(paths: Iterable[str]) -> Iterator[Path]:
    """Yield the files below these paths that git knows."""
    listed = subprocess.run(["git", "ls-files", "-z", *paths], cwd=ROOT, capture_output=True, text=True, check=True)
    for name in listed.stdout.split("\0"):
        if name and not name.endswith(SKIPPED) and (ROOT / name).is_file():
            yield ROOT / name


def main() -> None:
    """Print what is refused in the files named, else in all that people read; fail if there is any."""
    count = 0
    for path in files(sys.argv[1:] or READ):
        for line, phrase, plain in refused(path.read_text()):
            print(f"{path.relative_to(ROOT)}:{line}: {phrase!r}: write {plain}")
            count += 1
    sys.exit(f"{count} phrases to reword (tests/wording/phrases.py)" if count else 0)


if __name__ == "__main__":
    main()
