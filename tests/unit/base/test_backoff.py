"""Tests for exponential backoff and jitter in retry delays (``backoff.py``)."""

import pytest

from leaderlease.base import backoff


def test_retry_delay_doubles_up_to_maximum():
    pauses = [backoff.doubled(times, first=0.25, longest=3) for times in range(6)]
    assert pauses == [0.25, 0.5, 1, 2, 3, 3]


@pytest.mark.parametrize("times", [1_024, 10**30])
def test_retry_delay_does_not_overflow_after_many_failures(times):
    assert backoff.doubled(times, first=0.001, longest=86_400) == 86_400


@pytest.mark.parametrize(("previous", "expected"), [(0, 0.5), (0.5, 1), (4, 8), (8, 10), (10, 10)])
def test_next_delay_doubles_but_stays_between_the_minimum_and_maximum(previous, expected):
    assert backoff.grown(previous, first=0.5, longest=10) == expected


def test_delay_is_multiplied_by_a_custom_backoff_factor():
    assert backoff.grown(2, first=1, longest=10, factor=1.5) == 3


def test_initial_delay_is_capped_at_maximum():
    assert backoff.doubled(0, first=50, longest=20) == 20
    assert backoff.grown(0, first=50, longest=20) == 20


def test_default_jitter_returns_50_to_100_percent_of_delay():
    assert [backoff.jittered(8, chance=chance) for chance in (0, 0.5, 1)] == [4, 6, 8]


def test_jitter_never_reduces_the_delay_below_the_configured_fraction():
    assert [backoff.jittered(8, chance=chance, least_share=0.75) for chance in (0, 0.5, 1)] == [6, 7, 8]
