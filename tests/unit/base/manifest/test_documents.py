"""Tests that manifests are parsed as kubectl parses them and edited without loss (``base/manifest/documents.py``)."""

import copy
import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.manifest.documents import load, read_documents, rewrite, split_documents
from leaderlease.errors import ConfigError
from support.refusals import raises

SCALARS = (
    '"1e3"', '"7e12345"', '"y"', '"on"', '"08"', '"0123456789"', '"0x1F"', '"1_000"', '"12:30"', '"2026-01-02"',
    '".5"', '"1.0"', '"+1"', '"~"', '"null"', '""', '"="', '"<<"', '".inf"', '"a: b"', '"#x"', '" lead"', '"trail "',
    '"tab\\tx"', '"line\\nx"', '"😀"', '"!x"', '"&x"', '"*x"', '"- x"', '"{x"',
    "'it''s'", "'08'", "08", "0755", "0o17", "1e3", "1_000", "12:30", "2026-01-02", "yes", "~", "3", "3.10", "-0.0",
    "true", "Zürich", "a b", "|\n      two\n      lines", "{a: [1, 2], 'b': \"c\"}",
)  # fmt: skip
"""YAML values, written exactly as they appear in a manifest."""
ESCAPES = ('"\\u0085x"', '"\\u2028x"', '"\\x07"', ">-\n      one\n      line")
"""Values that other YAML writers would serialize differently."""
INTEGER_MIN, INTEGER_MAX = -(2**63), 2**64 - 1
"""kubectl reads an integer outside these bounds as a float."""
INTEGERS = st.integers(INTEGER_MIN, INTEGER_MAX)
POD = """# who reads this
kind: Pod # a pod
metadata:
  name: billing
spec:
  value: {}

  # the application
  containers:
  - name: app   # ours
    image: 'billing'
"""


def rewritten(text: str, before: Any, after: Any) -> str:
    """Rewrite a document, assert that its layout was preserved, and return the new text."""
    written, is_kept = rewrite(text, before, after)
    assert is_kept, written
    return written


def changed(body: Any) -> Any:
    """Return a copy of the manifest with new mapping entries and new items at both ends of a list."""
    found = copy.deepcopy(body)
    found["metadata"]["labels"] = {"release": "08", "on": "yes", "count": "7", "text": "two\nlines\n"}
    found["spec"]["containers"][0]["env"] = [{"name": "A", "value": "true"}]
    found["spec"]["containers"].insert(0, {"name": "first", "port": 80, "isOn": True, "none": None, "empty": {}})
    found["spec"]["containers"].append({"name": "last"})
    return found


@pytest.mark.parametrize("scalar", [*SCALARS, *ESCAPES])
def test_rewrite_preserves_exact_text_of_unchanged_values(scalar: str) -> None:
    """Identical text guarantees that every YAML parser still reads the same value."""
    text = POD.replace("{}", scalar)
    before = load(text, "the input")
    after = changed(before)
    written = rewritten(text, before, after)
    assert load(written, "the output") == after
    missing = [line for line in text.splitlines() if line not in written.splitlines()]
    assert not missing, written


@given(st.dictionaries(st.text(max_size=8), st.one_of(st.text(), INTEGERS, st.booleans(), st.none()), max_size=4))
def test_written_values_survive_round_trip(values: dict[str, Any]) -> None:
    """Strings that look like numbers, booleans or comments must remain strings."""
    before = load("a: 1\n", "the input")
    after = {**before, "b": values, "c": list(values.values())}
    assert load(rewritten("a: 1\n", before, after), "the output") == after


@pytest.mark.parametrize(("exact", "rounded"), [(INTEGER_MIN, INTEGER_MIN - 1), (INTEGER_MAX, INTEGER_MAX + 2)])
def test_rewrite_rejects_integer_that_kubectl_would_round(exact: int, rounded: int) -> None:
    """The test uses ``INTEGER_MAX + 2`` because a float can represent ``INTEGER_MAX + 1`` exactly."""
    assert rewritten("a: 1\n", {"a": 1}, {"a": exact}) == f"a: {exact}\n"
    with raises(ConfigError, "JSON"):
        rewrite("a: 1\n", {"a": 1}, {"a": rounded})


@pytest.mark.parametrize("lists", ["- x\n", "  - x\n", "    - x\n"])
def test_new_list_matches_indentation_of_existing_lists(lists: str) -> None:
    """List items are indented in some manifests, but not in the output of kubectl."""
    text = f"a:\n{lists}b:\n{lists}"
    before = load(text, "the input")
    assert rewritten(text, before, {**before, "c": ["x"]}) == f"{text}c:\n{lists}"


def test_editing_aliased_value_does_not_affect_its_other_uses() -> None:
    text = "x: &env\n- name: A\n  value: '1'\nfirst: {env: *env}\nsecond:\n  <<: {env: *env}\n  more: 1\n"
    before = load(text, "the input")
    for place in ("x", "first", "second"):
        after = copy.deepcopy(before)
        after[place] = {"env": [{"name": "B"}, *before["x"]]} if place != "x" else [{"name": "B"}, *before["x"]]
        if place == "second":
            after[place]["more"] = 1
        assert load(rewritten(text, before, after), "the output") == after


def test_rewrite_preserves_json_format_and_indentation() -> None:
    for indent in ("\t", 2):
        text = json.dumps({"a": ["ü", 1.5]}, indent=indent, ensure_ascii=False) + "\n"
        before = load(text, "the input")
        assert rewritten(text, before, before) == text


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("a: [", "YAML"),
        ("a: " + "[" * 5_000, "YAML"),
        ("a: !!int x", "!!int"),
        ("{'a': 1", "YAML"),
        ("a: &a [*a]", "an alias"),
        ("a0: &a0 [x]\n" + "".join(f"a{n}: &a{n} [{','.join([f'*a{n - 1}'] * 9)}]\n" for n in range(1, 9)), "1000000"),
    ],
)
def test_malformed_yaml_and_alias_bombs_are_rejected(text: str, what: str) -> None:
    """The input must be rejected quickly, no matter how large it would be when expanded."""
    with raises(ConfigError, "the input", what):
        load(text, "the input")


@given(st.lists(st.sampled_from(["a: 1\n", "# x\n", "", "b: |\n  ---\n", "--- # y\n", "---\n"]), max_size=8))
def test_splitting_stream_into_documents_is_lossless(parts: list[str]) -> None:
    text = "".join(parts)
    assert "".join(split_documents(text)) == text
    assert "".join(document.text for document in read_documents(text, "the input")) == text


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("[=, <<, 2026-13-45, 12:30, 0b_, ._5, 1e999]", ["=", "<<", "2026-13-45", "12:30", "0b_", "._5", "1e999"]),
        ("[0755, 0x1F, 1_000, 1_0.5, +.5, on, ~]", [493, 31, 1000, 10.5, 0.5, True, None]),
        ("[0xFFFFFFFFFFFFFFFFFF, 99999999999999999999999]", ["0xFFFFFFFFFFFFFFFFFF", 1e23]),
        ("[!own 3, ! 3, !!str 3, !!int '3', !!binary aGk=, !!set {a}]", ["3", "3", "3", 3, "hi", {"a": None}]),
        ("{1: a, true: b, 1.5: c, =: d, '<<': e}", {"1": "a", "true": "b", "1.5": "c", "=": "d", "<<": "e"}),
        ("{a: {b: 1}, a: {c: 2}}", {"a": {"c": 2}}),
        ("{a: 1, <<: {a: 2, b: 2, c: 2}, <<: [{b: 3}, {b: 4}], c: 5}", {"a": 2, "b": 3, "c": 5}),
        ("[&a 1, *a, &a 2, *a]", [1, 1, 2, 2]),
        (r'''"it\'s"''', "it's"),
    ],
)
def test_yaml_values_are_parsed_as_kubectl_parses_them(text: str, value: Any) -> None:
    assert load(text, "the input") == value


def test_load_rejects_multiple_documents() -> None:
    with raises(ConfigError, "the file", "line 3"):
        load("a: 1\n---\nb: 2\n", "the file")


def test_document_is_reformatted_if_it_cannot_be_edited_in_place() -> None:
    before, after = {"a": None, "b": 1}, {"a": {"c": "d"}, "b": 1}
    written, is_kept = rewrite("? a\nb: 1\n", before, after)
    assert (load(written, "the output"), is_kept) == (after, False)


@pytest.mark.parametrize(("script", "is_literal"), [("if a:\n    b\nc\n", True), ("  a\nb\n", False)])
def test_script_is_written_as_a_literal_block_unless_its_first_line_is_indented(script: str, is_literal: bool) -> None:
    after = {"a": 1, "command": ["python3", script]}
    written = rewritten("a: 1\n", {"a": 1}, after)
    assert (load(written, "the output"), "- |\n" in written) == (after, is_literal)
