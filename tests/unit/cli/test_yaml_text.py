"""``-o yaml`` prints what PyYAML's own dumper prints."""

from typing import Any

import pytest
import yaml

from leaderlease.cli import yaml_text as module
from leaderlease.cli.yaml_text import yaml_text

SCALARS = [
    1,
    1.0,
    True,
    "1",
    "1.0",
    "true",
    "no",
    "",
    "~",
    None,
    0,
    False,
    1e-7,
    2**70,
    "a: b",
    "- a",
    "zoë",
    " a",
    "a\nb",
]


@pytest.mark.parametrize("emitter", [yaml.CSafeDumper, yaml.SafeDumper])
def test_text_is_that_of_safe_dump(emitter: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_EMITTER", emitter)
    content = {"z": SCALARS, "empty": [[], {}], "items": [{"no": one, "long": "word " * 40 + "end"} for one in SCALARS]}
    assert yaml_text(content) == yaml.safe_dump(content, sort_keys=False, allow_unicode=True, default_flow_style=False)


@pytest.mark.parametrize("text", ["\x1b[2J", "\N{GRINNING FACE}", "a\u2028b", "\x85", "2027-01-08", "0x1f", "<<", "\0"])
def test_any_text_is_read_back(text: str) -> None:
    assert yaml.safe_load(yaml_text({text: text})) == {text: text}


def test_path_that_is_not_utf8_is_escaped() -> None:
    assert yaml_text({"path": "data\udcff"}) == 'path: "data\\uDCFF"\n'
