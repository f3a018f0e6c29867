"""Manifests are read as kubectl reads them, and a change loses nothing (``parsing/manifests.py``)."""

import copy
import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.errors import ConfigError
from leaderlease.parsing.manifests import load, read_documents, rewrite, split_documents
from support.refusals import raises

SCALARS = (
    '"1e3"', '"7e12345"', '"y"', '"on"', '"08"', '"0123456789"', '"0x1F"', '"1_000"', '"12:30"', '"2026-01-02"',
    '".5"', '"1.0"', '"+1"', '"~"', '"null"', '""', '"="', '"<<"', '".inf"', '"a: b"', '"#x"', '" lead"', '"trail "',
    '"tab\\tx"', '"line\\nx"', '"😀"', '"!x"', '"&x"', '"*x"', '"- x"', '"{x"',
    "'it''s'", "'08'", "08", "0755", "0o17", "1e3", "1_000", "12:30", "2026-01-02", "yes", "~", "3", "3.10", "-0.0",
    "true", "Zürich", "a b", "|\n      two\n      lines", "{a: [1, 2], 'b': \"c\"}",
)  # fmt: skip
"""As they stand in a manifest."""
ESCAPES = ('"\\u0085x"', '"\\u2028x"', '"\\x07"', ">-\n      one\n      line")
"""Those that other writers would spell differently."""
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
    """Return a changed document, whose layout must have been kept."""
    written, is_kept = rewrite(text, before, after)
    assert is_kept, written
    return written


def changed(body: Any) -> Any:
    """Return a manifest with something new in a mapping, and at both ends of a list."""
    found = copy.deepcopy(body)
    found["metadata"]["labels"] = {"release": "08", "on": "yes", "count": "7", "text": "two\nlines\n"}
    found["spec"]["containers"][0]["env"] = [{"name": "A", "value": "true"}]
    found["spec"]["containers"].insert(0, {"name": "first", "port": 80, "isOn": True, "none": None, "empty": {}})
    found["spec"]["containers"].append({"name": "last"})
    return found


@pytest.mark.parametrize("scalar", [*SCALARS, *ESCAPES])
def test_a_change_elsewhere_leaves_every_scalar_as_it_was_written(scalar: str) -> None:
    """Rule 2: to the letter, and so to every program that reads it."""
    text = POD.replace("{}", scalar)
    before = load(text, "the input")
    after = changed(before)
    written = rewritten(text, before, after)
    assert load(written, "the output") == after
    missing = [line for line in text.splitlines() if line not in written.splitlines()]
    assert not missing, written


@given(st.dictionaries(st.text(max_size=8), st.one_of(st.text(), INTEGERS, st.booleans(), st.none()), max_size=4))
def test_whatever_is_written_is_read_again(values: dict[str, Any]) -> None:
    """Texts that look like numbers, switches or comments stay texts."""
    before = load("a: 1\n", "the input")
    after = {**before, "b": values, "c": list(values.values())}
    assert load(rewritten("a: 1\n", before, after), "the output") == after


@pytest.mark.parametrize(("exact", "rounded"), [(INTEGER_MIN, INTEGER_MIN - 1), (INTEGER_MAX, INTEGER_MAX + 2)])
def test_an_integer_that_kubectl_would_round_is_not_written(exact: int, rounded: int) -> None:
    """Rule 4. ``INTEGER_MAX + 1`` is a power of two, which a float holds exactly."""
    assert rewritten("a: 1\n", {"a": 1}, {"a": exact}) == f"a: {exact}\n"
    with raises(ConfigError, "JSON"):
        rewrite("a: 1\n", {"a": 1}, {"a": rounded})


@pytest.mark.parametrize("lists", ["- x\n", "  - x\n", "    - x\n"])
def test_lists_keep_their_place_below_their_key(lists: str) -> None:
    """People and kustomize indent them, kubectl does not."""
    text = f"a:\n{lists}b:\n{lists}"
    before = load(text, "the input")
    assert rewritten(text, before, {**before, "c": ["x"]}) == f"{text}c:\n{lists}"


def test_what_aliases_stand_for_changes_in_one_place_only() -> None:
    """The other places say what they said."""
    text = "x: &env\n- name: A\n  value: '1'\nfirst: {env: *env}\nsecond:\n  <<: {env: *env}\n  more: 1\n"
    before = load(text, "the input")
    for place in ("x", "first", "second"):
        after = copy.deepcopy(before)
        after[place] = {"env": [{"name": "B"}, *before["x"]]} if place != "x" else [{"name": "B"}, *before["x"]]
        if place == "second":
            after[place]["more"] = 1
        assert load(rewritten(text, before, after), "the output") == after


def test_json_stays_json() -> None:
    """With the blanks or tabs that it had."""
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
def test_what_cannot_work_is_refused(text: str, what: str) -> None:
    """Rule 3: quickly, whatever it would become."""
    with raises(ConfigError, "the input", what):
        load(text, "the input")


@given(st.lists(st.sampled_from(["a: 1\n", "# x\n", "", "b: |\n  ---\n", "--- # y\n", "---\n"]), max_size=8))
def test_a_stream_is_split_without_a_loss(parts: list[str]) -> None:
    """What nobody changes is written as it was read."""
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
def test_values_are_those_that_kubectl_reads(text: str, value: Any) -> None:
    assert load(text, "the input") == value


def test_a_second_document_is_refused_where_one_is_expected() -> None:
    with raises(ConfigError, "the file", "line 3"):
        load("a: 1\n---\nb: 2\n", "the file")


def test_a_form_that_cannot_be_edited_is_written_again_with_its_meaning() -> None:
    before, after = {"a": None, "b": 1}, {"a": {"c": "d"}, "b": 1}
    written, is_kept = rewrite("? a\nb: 1\n", before, after)
    assert (load(written, "the output"), is_kept) == (after, False)
