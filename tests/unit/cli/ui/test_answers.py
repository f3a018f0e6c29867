"""How the answers of ``why`` are shared, bounded and marked as out of date."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from leaderlease.base.http.messages import HttpError
from leaderlease.cli.ui import answers as module
from leaderlease.cli.ui.answers import AT_ONCE_MAX, LEASES_MAX, Answer, Answers
from leaderlease.diagnosis.explanation import Explanation
from leaderlease.errors import LeaseRefused
from support.waiting import until_answer, until_async


class Explainer:
    """Explains a lease when the test lets it. The term is the version at the time of the question."""

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.version = 1
        self.turns = asyncio.Semaphore(0)
        self.answers = Answers(self._explain, lambda name: self.version)

    async def _explain(self, name: str) -> Explanation:
        self.asked.append(name)
        term = self.version
        await self.turns.acquire()
        if name == "bank/vault":
            raise LeaseRefused("not yours")
        return Explanation(name=name, reason="Held", message="", term=term)

    async def answered(self, name: str) -> Answer:
        self.turns.release()
        return await until_answer(lambda: self.answers.about(name), lambda answer: answer.is_current)


@pytest.fixture
async def explainer(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Explainer]:
    """Time plays no part: an answer never gets old, and a request never waits."""
    for name, seconds in {"WAIT_S": 0, "PAUSE_MIN_S": 0, "REUSE_MIN_S": 3_600, "CURRENT_S": 3_600}.items():
        monkeypatch.setattr(module, name, seconds)
    made = Explainer()
    yield made
    await made.answers.close()


async def test_tabs_share_one_question_and_do_not_wait_for_a_slow_answer(explainer: Explainer) -> None:
    assert await asyncio.gather(*(explainer.answers.about("shop/a") for _ in range(20))) == [Answer()] * 20
    answer = await explainer.answered("shop/a")
    assert await explainer.answers.about("shop/a") == answer
    assert explainer.asked == ["shop/a"]


async def test_answer_is_not_current_if_the_lease_has_changed_since_the_question(explainer: Explainer) -> None:
    await explainer.answers.about("shop/a")
    await until_async(lambda: explainer.asked)
    explainer.version = 2
    explainer.turns.release()
    late = await until_answer(lambda: explainer.answers.about("shop/a"), lambda answer: answer.explanation is not None)
    assert (late.explanation.term, late.is_current) == (1, False)
    assert (await explainer.answered("shop/a")).explanation.term == 2


async def test_old_answer_is_not_current(explainer: Explainer, monkeypatch: pytest.MonkeyPatch) -> None:
    await explainer.answered("shop/a")
    monkeypatch.setattr(module, "CURRENT_S", 0)
    assert not (await explainer.answers.about("shop/a")).is_current


async def test_questions_at_the_nodes_and_in_the_queue_are_bounded(explainer: Explainer) -> None:
    for number in range(LEASES_MAX):
        await explainer.answers.about(f"shop/{number}")
    with pytest.raises(HttpError) as caught:
        await explainer.answers.about("shop/more")
    assert (caught.value.status, len(explainer.asked)) == (503, AT_ONCE_MAX)
    await explainer.answered("shop/0")
    assert await explainer.answers.about("shop/more") == Answer()


async def test_refusal_is_the_answer(explainer: Explainer) -> None:
    answer = await explainer.answered("bank/vault")
    assert answer == Answer(error="not yours", is_current=True, at_ms=answer.at_ms)
