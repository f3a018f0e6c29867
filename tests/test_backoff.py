"""Growing and jittered pauses (``backoff.py``)."""

import pytest

from leaderlease import backoff


def test_pause_doubles_until_it_reaches_the_longest():
    pauses = [backoff.doubled(times, first=0.25, longest=3) for times in range(6)]
    assert pauses == [0.25, 0.5, 1, 2, 3, 3]


@pytest.mark.parametrize("times", [1_024, 10**30])
def test_pause_after_very_many_failures_does_not_overflow(times):
    assert backoff.doubled(times, first=0.001, longest=86_400) == 86_400


@pytest.mark.parametrize(("previous", "expected"), [(0, 0.5), (0.5, 1), (4, 8), (8, 10), (10, 10)])
def test_next_pause_is_twice_the_previous_one_within_the_bounds(previous, expected):
    assert backoff.grown(previous, first=0.5, longest=10) == expected


def test_next_pause_grows_by_the_given_factor():
    assert backoff.grown(2, first=1, longest=10, factor=1.5) == 3


def test_longest_pause_applies_even_if_the_first_is_longer():
    assert backoff.doubled(0, first=50, longest=20) == 20
    assert backoff.grown(0, first=50, longest=20) == 20


def test_jitter_leaves_between_half_and_all_of_the_pause_by_default():
    assert [backoff.jittered(8, chance=chance) for chance in (0, 0.5, 1)] == [4, 6, 8]


def test_jitter_leaves_at_least_the_given_share():
    assert [backoff.jittered(8, chance=chance, least_share=0.75) for chance in (0, 0.5, 1)] == [6, 7, 8]
