"""The manual describes this version. Only upgrade.md, the changelog and the protocol's levels name earlier ones."""

import re

from leaderlease import __version__
from support.manual import DOCS, ROOT

VERSION = re.compile(r"(?<![\w.])(\d+)\.(\d+)\.(\d+)(?!\.?\d)")
LEVELS = re.compile(r"^### Levels\n.*?(?=^#)", re.MULTILINE | re.DOTALL)


def earlier_versions(text: str, current: str = __version__) -> list[str]:
    """Return the version numbers in a text that are below the current one."""
    limit = [int(part) for part in VERSION.findall(current)[0]]
    return [".".join(parts) for parts in VERSION.findall(text) if [int(part) for part in parts] < limit]


def test_no_other_page_names_an_earlier_version() -> None:
    texts = {page: page.read_text() for page in (ROOT / "README.md", ROOT / "bench" / "README.md", *DOCS.rglob("*.md"))}
    del texts[DOCS / "upgrade.md"]
    texts[DOCS / "internals" / "protocol.md"] = LEVELS.sub("", texts[DOCS / "internals" / "protocol.md"])
    # The comparison states which version it measured, and stays valid until it is measured again.
    texts[DOCS / "performance.md"] = re.sub(r"(?m)^Medians of .*", "", texts[DOCS / "performance.md"])
    assert {page.name: found for page, text in texts.items() if (found := earlier_versions(text))} == {}


def test_upgrade_page_names_only_the_release_before() -> None:
    """The steps for older releases belong in the changelog."""
    assert len(set(earlier_versions((DOCS / "upgrade.md").read_text()))) <= 1


def test_addresses_and_later_versions_are_not_taken_for_earlier_versions() -> None:
    text = "0.0.0.0, 127.0.0.1, etcd 3.7.0, agent:0.11.0, agent:0.1.1, and nodes before 0.9.0."
    assert earlier_versions(text, current="0.11.0") == ["0.1.1", "0.9.0"]
