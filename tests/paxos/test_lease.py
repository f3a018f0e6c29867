"""Values and the timing law at their edges; the rules that rest on them are in ``rules/``."""

import pytest

from leaderlease.errors import ConfigError
from leaderlease.paxos.lease import (
    TERM_MAX,
    Holder,
    Value,
    check_value,
    validity_ms,
)
from support.core import ALICE
from support.refusals import raises


@pytest.mark.parametrize(
    ("duration_ms", "rho_ppm", "expected_ms"),
    [
        (100, 500, 79.0),
        (1_000, 500, 979.0),
        (1_099, 500, 1_076.0),
        (3_000, 500, 2_937.0),
        (3_600_000, 500, 3_524_401.0),
        (1_000, 0, 980.0),
        (1_000, 100_000, 798.0),
        (1, 500, 0.0),
        (999_999_999, 999_999, 0.0),
        (100_000_000, 0, 98_000_000.0),
    ],
)
def test_validity_is_what_the_protocol_says_to_the_millisecond(
    duration_ms: int, rho_ppm: int, expected_ms: float
) -> None:
    """R6, H31: d (1-ρ)/(1+ρ), less 2 % or 20 ms, whichever is more; rounded down, and never below nothing."""
    found = validity_ms(duration_ms, rho_ppm)
    assert (found, type(found)) == (expected_ms, float)


def test_validity_without_an_end() -> None:
    """A classic lock is valid for ever; ρ has no say."""
    assert validity_ms(None) == float("inf")


@pytest.mark.parametrize(
    "value",
    [
        Value(0, None, None),
        Value(TERM_MAX, ALICE, 100),
        Value(1, ALICE, 3_600_000, 3_600_000),
        Value(1, ALICE, 100, 0),
    ],
)
def test_values_at_the_bounds_are_stored(value: Value) -> None:
    """H20: the bounds themselves are allowed."""
    check_value(value)


@pytest.mark.parametrize(
    ("value", "what"),
    [
        (Value(-1, ALICE), ("term: -1", "from 0 to 2^53 - 1")),
        (Value(TERM_MAX + 1, ALICE), (f"term: {2**53}", "from 0 to 2^53 - 1")),
        (Value(1, ALICE, 99), ("duration", "99", "from 100ms to 1h")),
        (Value(1, ALICE, 3_600_001), ("duration", "3600001", "from 100ms to 1h")),
        (Value(1, ALICE, 1_000, -1), ("lock_delay", "-1", "from 0 to 1h")),
        (Value(1, ALICE, 1_000, 3_600_001), ("lock_delay", "3600001", "from 0 to 1h")),
        (Value(1, Holder("a", "", "0" * 31)), ("nonce", "32")),
        (Value(1, Holder("a", "", "0" * 33)), ("nonce", "32")),
    ],
)
def test_values_beyond_the_bounds_are_refused(value: Value, what: tuple[str, ...]) -> None:
    """H20: the field, its value and what is allowed."""
    with raises(ConfigError, *what):
        check_value(value)


def test_a_vacant_lease_has_no_nonce() -> None:
    """A held one has that of its holder."""
    assert (Value(1).nonce, Value(1, ALICE).nonce) == ("", ALICE.nonce)
