"""The judge of the cluster scenarios notices two pods at work."""

import pytest

from support.e2e_work import Job, overlap_ms


@pytest.mark.parametrize(
    ("times", "found"),
    [
        ([(0, 10), (10, 20)], 0),
        ([(0, 10), (3, 20)], 7),
        ([(0, 10), (1, 2), (5, 8)], 3),
        ([(0, 10), (4, 0)], 6),
        ([(1, 0), (4, 8)], 0),
    ],
    ids=["one after the other", "overlap", "within a long one", "the second still runs", "the first was killed"],
)
def test_overlap(times: list[tuple[int, int]], found: int) -> None:
    """A job without an end counts from its beginning."""
    assert overlap_ms([Job("pod", "uid", 1, began, ended) for began, ended in times]) == found
