"""How long a session waits for its node, depending on the answers that it has measured (S17)."""

import pytest

from leaderlease.client.core.clock import Instant
from leaderlease.client.core.patience import (
    PATIENCE_MAX_MS,
    PATIENCE_MIN_MS,
    SHORT_MIN_MS,
    SLOWEST_HALF_LIFE_MS,
    Patience,
)

START = Instant(0.0, 0.0)


def _after_calls(took_ms: float) -> Patience:
    patience = Patience()
    for _ in range(1_000):
        patience.call_took(took_ms, START)
    return patience


@pytest.mark.parametrize(("took_ms", "short_ms"), [(0, SHORT_MIN_MS), (7, SHORT_MIN_MS), (9, 100), (80, 100)])
def test_patience_is_short_only_on_a_fast_network(took_ms: float, short_ms: float) -> None:
    patience = _after_calls(took_ms)
    assert (patience.short_ms, patience.usual_ms) == (short_ms, PATIENCE_MIN_MS)


def test_quick_keepalives_do_not_shorten_the_patience() -> None:
    patience = Patience()
    for _ in range(1_000):
        patience.keepalive_took(1, START)
    assert patience.short_ms == PATIENCE_MIN_MS


@pytest.mark.parametrize(("took_ms", "short_ms"), [(30, 60), (200, 400), (5_000, PATIENCE_MAX_MS)])
def test_slow_keepalive_lengthens_the_patience_at_once(took_ms: float, short_ms: float) -> None:
    patience = _after_calls(1)
    patience.keepalive_took(took_ms, START)
    assert patience.short_ms == short_ms


def test_slow_answer_is_forgotten_with_time_and_not_with_quick_answers() -> None:
    patience = _after_calls(1)
    patience.call_took(40, START)
    for _ in range(1_000):
        patience.call_took(1, START)
    assert patience.short_ms == 80
    patience.call_took(1, Instant(SLOWEST_HALF_LIFE_MS, SLOWEST_HALF_LIFE_MS))
    assert patience.short_ms == 40
