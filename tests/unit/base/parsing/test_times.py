"""Tests for parsing and formatting durations (``base/parsing/times.py``)."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaderlease.base.parsing.times import (
    TIME_CHARS_MAX,
    format_duration,
    parse_duration,
    parse_seconds,
    parse_span,
)
from leaderlease.errors import ConfigError
from support.refusals import names, raises


@pytest.mark.parametrize(
    ("text", "expected_ms"),
    [
        ("100ms", 100),
        ("750ms", 750),
        ("3s", 3_000),
        ("1.5s", 1_500),
        ("1m30s", 90_000),
        ("2m", 120_000),
        ("0.5m", 30_000),
        ("1m0.5s3ms", 60_503),
        ("1h", 3_600_000),
        ("0.5h", 1_800_000),
        ("0.25h1m1s1ms", 961_001),
        ("0.01d", 864_000),
        ("never", None),
        (None, None),
        (3, 3_000),
        ("3", 3_000),
        (" 3 \n", 3_000),
        ("0.5", 500),
        (".5", 500),
        ("1e1", 10_000),
        ("٣", 3_000),
        ("3S", 3_000),
        ("3 s", 3_000),
        ("1m 30s", 90_000),
        ("1h0m0s", 3_600_000),
        ("1.5ms".replace("1", "101"), 102),
        ("PT5S", 5_000),
        ("PT1M30S", 90_000),
        ("Never", None),
        (0.1, 100),
        (2.0004, 2_000),
        (3_600, 3_600_000),
    ],
)
def test_parse_duration_accepts_common_formats(text: str | float | None, expected_ms: int | None) -> None:
    """A number without a unit is interpreted as seconds."""
    assert parse_duration(text) == expected_ms


@pytest.mark.parametrize(
    "text", ["99ms", "0s", "1h1ms", "61m", 0, 0.0994, 3_601, "-3", -3, "inf", float("inf"), 1e308, 10**400]
)
def test_out_of_range_duration_is_rejected(text: str | float) -> None:
    """The error names the field and its range, and suggests ``never`` for a permanent lock."""
    with raises(ConfigError, "duration: ", "from 100ms to 1h", "never"):
        parse_duration(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        " ",
        "s",
        "PT",
        "PT5",
        "3x",
        "3sm",
        "1s1h",
        "-1s",
        "1e3s",
        "1 0s",
        "٣s",
        "nan",
        "9" * 400 + "s",
        "0" * 5_000 + "ms",
        True,
        b"3s",
        [3],
        float("nan"),
    ],
)
def test_malformed_duration_is_rejected(text: object) -> None:
    """The cases include non-ASCII digits followed by a unit, and extremely long numbers."""
    with raises(ConfigError, "duration: ", "1m30s", "never"):
        parse_duration(text)
    with raises(ConfigError, "--wait: ", "1m30s") as caught:
        parse_seconds(text, "--wait", 0, 1)
    assert "never" not in str(caught.value)


def test_duration_string_length_is_limited() -> None:
    """The limit keeps the number small enough to convert without overflow."""
    assert parse_duration("1s".rjust(TIME_CHARS_MAX, "0")) == 1_000
    with pytest.raises(ConfigError, match="0001s"):
        parse_duration("1s".rjust(TIME_CHARS_MAX + 1, "0"))


def test_parse_span_accepts_only_zero_or_value_within_range() -> None:
    """Both bounds are inclusive."""
    assert [parse_span(text, "lock_delay", 50, 2_000) for text in ("0s", 0, "50ms", 0.05, "2s")] == [
        0,
        0,
        50,
        50,
        2_000,
    ]
    for text in ("49ms", "2001ms", -1, float("-inf"), -1e308):
        with raises(ConfigError, "lock_delay: ", repr(text), "from 50ms to 2s"):
            parse_span(text, "lock_delay", 50, 2_000)
    with raises(ConfigError, "lock_delay: ", "'never'", "1m30s"):
        parse_span("never", "lock_delay", 50, 2_000)


@pytest.mark.parametrize(
    ("duration_ms", "text"),
    [(None, "never"), (100, "100ms"), (750, "750ms"), (1_000, "1s"), (1_001, "1.001s"), (1_500, "1.5s"),
     (90_000, "90s"), (120_000, "2m"), (3_600_000, "1h"), (3_660_000, "61m"), (60_000, "1m"), (0, "0s"),
     (1_234_567, "1234.567s"), (999, "999ms"), (-1, "-1ms")],
)  # fmt: skip
def test_format_duration_picks_readable_unit_without_rounding(duration_ms: int | None, text: str) -> None:
    assert format_duration(duration_ms) == text


@given(st.integers(100, 3_600_000))
def test_equivalent_duration_formats_parse_to_same_value(duration_ms: int) -> None:
    minutes, rest = divmod(duration_ms, 60_000)
    spellings = (
        *(format_duration(duration_ms), f"{duration_ms}ms", f"{duration_ms / 1_000}", f"{duration_ms / 1_000}s"),
        *(f"{minutes}m{rest / 1_000}s", f"{minutes} m {rest} ms", f"PT{minutes}M{rest / 1_000}S", duration_ms / 1_000),
    )
    assert {parse_duration(text) for text in spellings} == {duration_ms}
    assert {parse_span(text, "--lock-delay", 100, 3_600_000) for text in spellings} == {duration_ms}
    assert {round(parse_seconds(text, "--wait", 0, 3_600) * 1_000) for text in spellings} == {duration_ms}


@given(st.one_of(st.text(max_size=12), st.from_regex(r"[0-9a-zA-Z. ]{1,8}", fullmatch=True)))
def test_arbitrary_text_parses_to_duration_or_raises_config_error(text: str) -> None:
    """Every accepted duration can be formatted and parsed back to the same value."""
    try:
        found = parse_duration(text, "--duration")
    except ConfigError as error:
        names(str(error), "--duration: ")
    else:
        assert parse_duration(format_duration(found)) == found


def test_parse_seconds_enforces_given_range() -> None:
    """Both bounds are inclusive. Infinity is accepted only if there is no upper bound."""
    assert [parse_seconds(text, "--wait", 0, math.inf) for text in ("0", "0s", 2.5, "1e3", "inf")] == [
        *(0, 0, 2.5, 1_000, math.inf)
    ]
    for text in ("50ms", "2h", -1, "inf", 10**400, -(10**400)):
        with raises(ConfigError, "--timeout: ", "from 100ms to 1h"):
            parse_seconds(text, "--timeout", 0.1, 3_600)
    with raises(ConfigError, "--resync: ", "'0.5'", "at least 1s"):
        parse_seconds("0.5", "--resync", 1, math.inf)
