"""Tests for parsing lists, integers and booleans from user input (``base/parsing/values.py``)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.parsing.values import parse_digits, parse_switch, refuse, split_list, split_phrases
from leaderlease.errors import ConfigError
from support.refusals import raises

ITEMS = st.lists(st.from_regex(r"[a-z0-9:=./-]+", fullmatch=True).map(lambda text: text.strip("=") or "x"), max_size=5)
ENDS = st.sampled_from([",", ", ", " ", ";", "\n", "\r\n", " ,\t", ",\n  "])


@pytest.mark.parametrize(
    "text",
    [
        "a=h:1,b=h:2,c=h:3",
        "a=h:1 b=h:2 c=h:3",
        "a=h:1;b=h:2;c=h:3",
        "\na=h:1\nb=h:2\nc=h:3\n",
        "a=h:1\r\nb=h:2\r\nc=h:3\r\n",
        "a=h:1,\tb=h:2 ;; c=h:3,",
        "a = h:1, b =h:2, c= h:3",
        '["a=h:1","b=h:2", "c=h:3"]\n',
        "a=h:1\u00a0b=h:2\u2028c=h:3",
    ],
)
def test_split_list_accepts_commas_semicolons_whitespace_and_json(text: str) -> None:
    """A list must parse the same way regardless of how it was typed, wrapped or saved."""
    assert split_list(text) == ["a=h:1", "b=h:2", "c=h:3"]


@given(ITEMS, ENDS, ENDS)
def test_split_list_is_inverse_of_joining_with_any_separator(items: list[str], first: str, last: str) -> None:
    """Leading and trailing separators are ignored."""
    for text in (first.join(items), f"{last}{first.join(items)}{last}"):
        assert split_list(text) == items


@given(ITEMS)
def test_split_phrases_keeps_spaces_inside_items(items: list[str]) -> None:
    """Commas, semicolons and line breaks still act as separators."""
    names = [f"{item} x" for item in items]
    for between in (",", ", ", ";", "\n", "\r\n"):
        assert split_phrases(between.join(names)) == names


@pytest.mark.parametrize(
    ("text", "is_wanted"),
    [("true", True), ("Yes", True), (" on\n", True), ("1", True), (True, True), ("false", False), ("NO", False),
     ("off", False), ("0", False), (False, False)],
)  # fmt: skip
def test_parse_switch_accepts_common_boolean_spellings(text: str | bool, is_wanted: bool) -> None:
    assert parse_switch(text, "--bootstrap") is is_wanted


@pytest.mark.parametrize("value", ["", "maybe", "truefalse", 2, None, [True]])
def test_invalid_boolean_is_rejected(value: object) -> None:
    """An empty value is rejected because its meaning would be ambiguous."""
    with raises(ConfigError, "--bootstrap: ", repr(value), "true or false"):
        parse_switch(value, "--bootstrap")


@given(st.integers(-(10**6), 10**6), st.sampled_from(["", " ", "\n"]))
def test_integer_is_accepted_only_within_inclusive_range(number: int, blank: str) -> None:
    text = f"{blank}{number}{blank}"
    if -5 <= number <= 1_000:
        assert parse_digits(text, "--priority", 1_000, -5) == number
    else:
        with raises(ConfigError, "--priority: ", repr(text), "from -5 to 1000"):
            parse_digits(text, "--priority", 1_000, -5)


@pytest.mark.parametrize("text", ["", "-", "1.5", "1e3", "1_0", "٣", "²", "0x1", "1 2", "9" * 5_000])
def test_malformed_integer_is_rejected(text: str) -> None:
    """The cases include non-ASCII digits and a number that is too long to convert."""
    with raises(ConfigError, "--port: ", "an integer from 1 to 65535"):
        parse_digits(text, "--port", 65_535, 1)


@pytest.mark.parametrize(
    "value", ["x" * 10_000, 10**5_000, [["x"] * 100] * 100, object()], ids=["text", "number", "lists", "object"]
)
def test_error_message_stays_short_for_any_value(value: object) -> None:
    """An invalid value can have any type and size."""
    with raises(ConfigError, "--field: ", "must be shorter") as caught:
        refuse("--field", value, "shorter")
    assert len(str(caught.value)) < 1_000
