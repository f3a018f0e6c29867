"""The compatibility checks reject incompatible changes to recorded interfaces and accept compatible changes."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from compat.promises import FROZEN, PROMISES, STORED, Promises, changed, interfaces
from compat.record import refusal
from support.prerequisites import require
from support.releases import RELEASES, V0_1_0, V0_1_1


def freeze(folder: Path, area: str, content: Any, *, may_go: str = "") -> Promises:
    """Record an area as the recorder leaves it after two releases, and return a ``Promises`` that checks 0.2.0."""
    for release in (V0_1_0, V0_1_1):
        (folder / release.name).mkdir()
        if release == V0_1_1 or area in STORED:
            (folder / release.name / f"{area}.json").write_text(json.dumps(content))
    (folder / V0_1_1.name / "may_go.txt").write_text(may_go)
    return Promises([V0_1_0, V0_1_1], folder, version="0.2.0")


def test_compatibility_snapshots_match_the_list_of_released_versions() -> None:
    assert {path.parent.name for path in FROZEN.glob("*/disk.json")} == {release.name for release in RELEASES}


def test_only_the_latest_release_has_recorded_interfaces() -> None:
    # The recorder deletes those of the release before only after these tests.
    expected = RELEASES[-2:] if PROMISES.is_recording else RELEASES[-1:]
    assert tuple(release for release in RELEASES if interfaces(FROZEN / release.name)) == expected


def test_compatibility_check_reports_removed_json_keys_and_changed_types(tmp_path: Path) -> None:
    promises = freeze(tmp_path, "shapes", {"get": {"keys": {"term": "int", "?note": "str"}}})
    promises.check_shape("get", {"term": 1, "new": True})
    with pytest.raises(AssertionError, match=r"get\.term: is gone \[0\.1\.1\]"):
        promises.check_shape("get", {"note": ""})
    with pytest.raises(AssertionError, match=r"get\.term: is str now"):
        promises.check_shape("get", {"term": "1"})


def test_compatibility_check_fails_for_a_key_that_is_not_in_any_snapshot(tmp_path: Path) -> None:
    """If unknown keys were accepted, a test with a misspelled key would pass without comparing anything."""
    with pytest.raises(AssertionError, match="no release has frozen"):
        freeze(tmp_path, "shapes", {}).check_shape("get", {})


def test_one_line_allows_a_break_of_one_name(tmp_path: Path) -> None:
    promises = freeze(tmp_path, "values", {"defaults": {"size": 1, "port": 1}}, may_go="# Why.\nsize  # too small\n")
    promises.check("values", "defaults", {"size": 2, "port": 1}, changed(""))
    with pytest.raises(AssertionError, match=r"^port: is 2 now, not 1 \[0\.1\.1\]$"):
        promises.check("values", "defaults", {"size": 2, "port": 2}, changed(""))


def test_no_line_allows_a_break_of_the_stored_data_of_any_release(tmp_path: Path) -> None:
    promises = freeze(tmp_path, "keys", {"stored names": {"a b": "a_b"}}, may_go="a b\n")
    with pytest.raises(AssertionError, match=r"^a b: is 'a-b' now, not 'a_b' \[0\.1\.0, 0\.1\.1\]$"):
        promises.check("keys", "stored names", {"a b": "a-b"}, changed(""))


def test_compatibility_check_allows_a_new_image_tag_but_not_a_new_image_name(tmp_path: Path) -> None:
    promises = freeze(tmp_path, "values", {"defaults": {"image": "agent:0.1.0", "address": "10.0.1.0"}})
    promises.check("values", "defaults", {"image": "agent:0.2.0", "address": "10.0.1.0"}, changed(""))
    with pytest.raises(AssertionError, match="image"):
        promises.check("values", "defaults", {"image": "other:0.2.0", "address": "10.0.1.0"}, changed(""))


def test_compatibility_snapshot_of_released_version_cannot_be_overwritten() -> None:
    assert "recorded already" in refusal(V0_1_1, FROZEN / V0_1_1.name)


def test_snapshot_of_a_release_cannot_be_taken_from_a_newer_working_tree(tmp_path: Path) -> None:
    require(shutil.which("git"), "no git")
    assert "is not release 0.1.0" in refusal(V0_1_0, tmp_path)
