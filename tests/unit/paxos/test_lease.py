"""Tests for the limits of lease values and for the validity formula. The protocol rules are tested in ``rules/``."""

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
def test_validity_matches_protocol_formula_to_the_millisecond(
    duration_ms: int, rho_ppm: int, expected_ms: float
) -> None:
    """Validity is d (1-ρ)/(1+ρ) minus the larger of 2% of d and 20 ms, rounded down and never negative (R6, H31)."""
    found = validity_ms(duration_ms, rho_ppm)
    assert (found, type(found)) == (expected_ms, float)


def test_validity_of_permanent_lock_is_infinite() -> None:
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
def test_boundary_values_are_accepted(value: Value) -> None:
    """The limits are inclusive (H20)."""
    check_value(value)


@pytest.mark.parametrize(
    ("value", "what"),
    [
        (Value(-1, ALICE), ("term: invalid value -1", "from 0 to 2^53 - 1")),
        (Value(TERM_MAX + 1, ALICE), (f"term: invalid value {2**53}", "from 0 to 2^53 - 1")),
        (Value(1, ALICE, 99), ("duration", "99", "from 100ms to 1h")),
        (Value(1, ALICE, 3_600_001), ("duration", "3600001", "from 100ms to 1h")),
        (Value(1, ALICE, 1_000, -1), ("lock_delay", "-1", "from 0 to 1h")),
        (Value(1, ALICE, 1_000, 3_600_001), ("lock_delay", "3600001", "from 0 to 1h")),
        (Value(1, Holder("a", "", "0" * 31)), ("nonce", "32")),
        (Value(1, Holder("a", "", "0" * 33)), ("nonce", "32")),
    ],
)
def test_out_of_range_values_are_rejected(value: Value, what: tuple[str, ...]) -> None:
    """The error names the field, its value and the allowed range (H20)."""
    with raises(ConfigError, *what):
        check_value(value)


def test_lease_nonce_is_that_of_the_holder_or_empty_if_there_is_no_holder() -> None:
    assert (Value(1).nonce, Value(1, ALICE).nonce) == ("", ALICE.nonce)
