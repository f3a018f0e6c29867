"""How bench/jobs.py turns the starts of its jobs into figures."""

import pytest
from jobs import Start, delays_ms

TICK = [Start(job=1, tick_s=100, at_s=100.5), Start(job=0, tick_s=100, at_s=100.25)]


def test_only_the_starts_of_the_tick_count() -> None:
    assert delays_ms([*TICK, Start(job=0, tick_s=110, at_s=111)], count=2, tick_s=100) == (250, 500)


@pytest.mark.parametrize(
    ("further", "figure"),
    [
        pytest.param([], "1 of 3", id="missed"),
        pytest.param([Start(job=2, tick_s=100, at_s=101), *TICK], "2 of 3", id="repeated"),
        pytest.param([Start(job=2, tick_s=100, at_s=99.875)], "125.0 ms", id="early"),
    ],
)
def test_tick_gives_no_figures_unless_each_job_starts_once_after_it(further: list[Start], figure: str) -> None:
    with pytest.raises(SystemExit, match=figure):
        delays_ms([*TICK, *further], count=3, tick_s=100)
