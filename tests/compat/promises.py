"""Compares the current version with the interfaces of the latest release, and with the stored data of every release.

The recordings are grouped into areas, with one JSON file per area and release. For example, the ``sdk`` area of release
0.14.0 is stored in ``frozen/0.14.0/sdk.json``. Earlier releases keep only the areas in ``STORED``.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from compat.shapes import differences, merge, shape
from leaderlease import __version__
from support.releases import RELEASES, Release
from support.sidecars import Reply

FROZEN = Path(__file__).with_name("frozen")
STORED = ("backups", "disk", "keys")
"""The areas that hold stored data. Every release keeps them, and ``may_go.txt`` does not apply to them."""

Problems = Iterator[tuple[str, str]]
"""Incompatibilities as (name, description) pairs. Each name is in the format that ``may_go.txt`` uses."""


class Promises:
    """The recordings with which the current version must stay compatible.

    Attributes:
        found: The values observed in the current version, by area and key. ``record.py`` saves them.
        is_recording: If True, tests may check keys that no release has recorded yet.
        may_go: The names of the interfaces that the current version breaks on purpose.
    """

    def __init__(self, releases: Sequence[Release], folder: Path = FROZEN, version: str = __version__) -> None:
        self.found: dict[str, dict[str, Any]] = defaultdict(dict)
        self.is_recording = False
        self._areas = {release: _read_areas(release, folder, version) for release in releases}
        self.may_go = {name for path in folder.glob("*/may_go.txt") for name in _read_may_go(path)}

    def known(self, area: str) -> dict[str, Any]:
        """Merge the values that all releases recorded for ``area``. The newest release wins for duplicate keys."""
        return {key: value for areas in self._areas.values() for key, value in areas.get(area, {}).items()}

    def check(self, area: str, key: str, found: Any, compare: Callable[[Any, Any], Iterable[tuple[str, str]]]) -> None:
        """Fail if ``compare`` reports an incompatibility between ``found`` and a recorded value."""
        self.found[area][key] = found
        self._check(area, key, lambda frozen: compare(frozen, found))

    def check_shape(self, key: str, answer: Any) -> None:
        """Fail if a reply lacks a key that it had in the latest release, or if the key's type has changed."""
        self.found["shapes"][key] = merge(self.found["shapes"].get(key), shape(answer))
        self._check("shapes", key, lambda frozen: differences(frozen, answer, key))

    def check_reply(self, server: str, path: str, reply: Reply, status: int) -> None:
        """Fail if an HTTP response has an unexpected status, or its JSON is incompatible with the latest release."""
        assert reply.status == status, reply.body
        key = f"{server} {path.partition('?')[0]} {status}"
        is_json = "json" in reply.headers.get("content-type", "")
        if key in self.known("shapes"):
            assert is_json, f"{key}: is no longer JSON"
        if is_json and (self.is_recording or key in self.known("shapes")):
            self.check_shape(key, reply.json)

    def _check(self, area: str, key: str, problems_of: Callable[[Any], Iterable[tuple[str, str]]]) -> None:
        assert self.is_recording or key in self.known(area), f"no release has frozen {key!r} in {area}.json"
        broken: dict[str, set[str]] = defaultdict(set)
        for release, areas in self._areas.items():
            if key not in areas.get(area, {}):
                continue
            for name, what in problems_of(areas[area][key]):
                if area in STORED or name not in self.may_go:
                    broken[f"{name}: {what}"].add(release.name)
        if broken:
            lines = [f"{problem} [{', '.join(sorted(releases))}]" for problem, releases in broken.items()]
            raise AssertionError("\n".join(lines))


def _read_areas(release: Release, folder: Path, version: str) -> dict[str, Any]:
    """Read a release's recordings, replacing its version number (as in image tags) with ``version``."""
    own_version = re.compile(rf"(?<![\d.]){re.escape(release.reported_version)}(?!\.?\d)")
    files = (folder / release.name).glob("*.json")
    return {path.stem: json.loads(own_version.sub(version, path.read_text())) for path in files}


def _read_may_go(path: Path) -> set[str]:
    return {line.partition("#")[0].strip() for line in path.read_text().splitlines()} - {""}


def interfaces(folder: Path) -> list[Path]:
    """Return everything in the folder of a release that is not stored data."""
    return sorted(path for path in folder.iterdir() if path.name.partition(".")[0] not in STORED)


def changed(prefix: str) -> Callable[[dict[str, Any], dict[str, Any]], Problems]:
    """Return a function that compares two dicts and yields each old key that is missing or has a new value."""

    def compare(old: dict[str, Any], new: dict[str, Any]) -> Problems:
        for key, value in old.items():
            if key not in new:
                yield f"{prefix}{key}", "is gone"
            elif new[key] != value:
                yield f"{prefix}{key}", f"is {new[key]!r} now, not {value!r}"

    return compare


def missing(old: Sequence[str], new: Sequence[str]) -> Problems:
    """Yield a problem for each name in ``old`` that is missing from ``new``."""
    for name in old:
        if name not in new:
            yield name, "is gone"


def flat(value: Any, path: str = "") -> dict[str, Any]:
    """Flatten nested dicts into a single dict with dot-separated keys."""
    if not isinstance(value, dict) or not value:
        return {path.removesuffix("."): value}
    leaves = {}
    for name, inner in value.items():
        leaves.update(flat(inner, f"{path}{name}."))
    return leaves


PROMISES = Promises(RELEASES)
