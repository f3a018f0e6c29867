"""Tests of the linearizability checker on known histories and against a brute-force search."""

import random
import time

import pytest

from simulation.sim.linearizability import Op, is_linearizable, is_linearizable_by_force

INF = float("inf")


def acquire(nonce: str, begin: float, end: float = INF, term: int = 0) -> Op:
    return Op("acquire", nonce, begin, end, term)


def read(nonce: str, begin: float, end: float, term: int) -> Op:
    return Op("read", nonce, begin, end, term)


GOOD = {
    "a grant and a read of it": [acquire("a", 0, 1, 1), read("a", 2, 3, 1)],
    "a read concurrent with the grant": [acquire("a", 0, 9, 1), read("a", 2, 3, 1)],
    "a grant whose answer was lost, and is seen much later": [acquire("a", 0), read("a", 50, 51, 1)],
    "one nonce, chosen again for another term after its answer was lost": [
        acquire("a", 0), read("a", 5, 6, 1), acquire("b", 7, 8, 2), read("a", 20, 21, 3),
    ],
    "a timeout denial after the candidate was chosen and read": [Op("denied", "a", 0, 9), read("a", 2, 3, 1)],
    "unobserved terms": [acquire("a", 0, 1, 1), acquire("b", 2, 3, 9)],
    "a revoke that is not answered need not happen": [
        acquire("a", 0, 1, 1), Op("revoke", "", 2, INF, 1), read("a", 5, 6, 1),
    ],
}  # fmt: skip
BAD = {
    "a read of a term that was never granted": [acquire("a", 0, 1, 1), read("b", 2, 3, 2)],
    "a read of the old holder after the new grant": [
        acquire("a", 0, 1, 1), acquire("b", 2, 3, 2), read("a", 4, 5, 1),
    ],
    "two reads with decreasing terms": [
        acquire("a", 0, 1, 1), acquire("b", 2, 9, 2), read("b", 3, 4, 2), read("a", 5, 6, 1),
    ],
    "two holders in one term": [acquire("a", 0, 1, 1), acquire("b", 2, 3, 1)],
    "a decreasing term": [acquire("a", 0, 1, 2), acquire("b", 2, 3, 1)],
    "a permanent lock that is read after its release": [
        acquire("a", 0, 1, 1), Op("release", "a", 2, 3), read("a", 4, 5, 1),
    ],
    "a permanent lock that is read after its revocation": [
        acquire("a", 0, 1, 1), Op("revoke", "", 2, 3, 1), read("a", 4, 5, 1),
    ],
    "a denial to the current holder": [
        acquire("a", 0, 1, 1), Op("denied", "a", 2, 3), read("a", 4, 5, 1),
    ],
    "a denial, and then it was granted": [Op("denied", "a", 0, 1), read("a", 2, 3, 1)],
    "an unknown outcome that is seen before it was asked for": [read("a", 0, 1, 1), acquire("a", 2)],
}  # fmt: skip


@pytest.mark.parametrize("operations", GOOD.values(), ids=GOOD)
def test_linearizable_history_is_accepted(operations: list[Op]) -> None:
    assert is_linearizable(operations)
    assert is_linearizable_by_force(operations)


@pytest.mark.parametrize("operations", BAD.values(), ids=BAD)
def test_non_linearizable_history_is_rejected(operations: list[Op]) -> None:
    assert not is_linearizable(operations)
    assert not is_linearizable_by_force(operations)


def _random_history(draw: random.Random) -> list[Op]:
    operations = []
    for _ in range(draw.randint(2, 5)):
        begin = draw.randint(0, 8)
        end = begin + draw.randint(0, 5)
        kind = draw.choice(["acquire", "acquire", "acquire", "read", "read", "release", "revoke", "denied"])
        nonce, term = draw.choice("abc"), draw.randint(1, 3)
        if kind in ("acquire", "release", "revoke") and draw.random() < 0.3:
            operations.append(Op(kind, nonce, begin, INF, term if kind == "revoke" else 0))
        else:
            operations.append(Op(kind, "" if kind == "revoke" else nonce, begin, end, term))
    return operations


def test_checker_agrees_with_brute_force_on_random_histories() -> None:
    draw = random.Random(7)
    verdicts = {True: 0, False: 0}
    for _ in range(500):
        history = _random_history(draw)
        verdict = is_linearizable(history)
        assert verdict == is_linearizable_by_force(history), history
        verdicts[verdict] += 1
    assert min(verdicts.values()) > 50


def test_checker_handles_many_long_concurrent_reads() -> None:
    """Thirty reads stay pending during the other operations and then return together (seed 828115313773)."""
    many = [read("c", number, 900, 3) for number in range(30)]
    history = [acquire("a", 100, 110, 1), acquire("b", 200), acquire("c", 300, 950, 3), read("b", 400, 410, 2), *many]
    assert is_linearizable(history)
    assert not is_linearizable([*history, read("b", 960, 970, 2)])


def test_ten_thousand_operations_are_checked_within_a_minute() -> None:
    """The acquire requests overlap, and about 10% of them have an unknown outcome."""
    draw = random.Random(3)
    operations, now = [], 0.0
    for term in range(1, 5_001):
        nonce = f"n{term}"
        begin = now - draw.random() * 40
        is_lost = draw.random() < 0.1
        operations.append(acquire(nonce, begin, INF if is_lost else now + 1, 0 if is_lost else term))
        operations.append(read(nonce, now - draw.random(), now + 5 + draw.random() * 3, term))
        now += 10
    began = time.monotonic()
    assert is_linearizable(operations)
    operations[7_001] = read(operations[6_001].nonce, 40_000, 40_001, operations[6_001].term)
    assert not is_linearizable(operations)
    assert time.monotonic() - began < 60
