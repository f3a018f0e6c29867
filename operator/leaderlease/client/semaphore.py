"""Takes one of a limited number of slots, for ``Client.slot`` and for the sidecar.

The slots are the keys ``NAME/0`` to ``NAME/{limit - 1}``. Their leases alone enforce the limit. Callers take turns at
the key ``NAME/queue``, which decides only their order, so one that loses it can continue. These names may never change:
programs that take the keys themselves share the limit.

If no slot is free, the holder of that key waits for all slots at once, and keeps the first grant. Rejected: a watch,
because a session has few of them, and its prefix can match the whole set. Also rejected: polling, which is late.
"""

import asyncio
import logging
import math
import random
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from leaderlease.base.log_fields import about
from leaderlease.base.parsing.names import TEXT_KEY_BYTES_MAX, split_part
from leaderlease.base.parsing.values import refuse
from leaderlease.client import arguments, waiting
from leaderlease.client.arguments import Seconds
from leaderlease.client.campaigner import Campaigner
from leaderlease.client.core.campaign import Campaign
from leaderlease.client.lease import Denied, Lease
from leaderlease.errors import CauseCode, ConfigError, ConnectionFailed, LeaseRefused, OutcomeUnknown, QuorumUnavailable

SLOTS_MAX: Final = 256
"""The largest limit. The first caller that waits has a request for each slot."""
QUEUE: Final = "queue"
PASSING_MAX_S: Final = 1.0
"""While a slot is free, a caller with a shorter timeout waits this long for its turn, and then goes without it."""
PASSING_LOOK_S: Final = 0.1
"""How often that caller checks that a slot is still free."""
SHORT_WAIT_MAX_S: Final = PASSING_MAX_S + 2.0
"""How long a call with a shorter timeout than this may take, if the nodes are slow to answer."""

logger = logging.getLogger("leaderlease.lease")

type _Answer = asyncio.Future[Lease | Denied]


class Semaphore:
    """One caller of a semaphore. Its methods must not run concurrently.

    Args:
        name: A set of keys, or one of its keys as the user wrote it.

    Attributes:
        name: The stored form of that name.
        queue, slots: The stored names of the keys.
        why: Why the latest call has returned None.

    Raises:
        ConfigError: An argument is invalid.
    """

    def __init__(self, campaigner: Campaigner, name: str, *, limit: object, identity: str) -> None:
        self.name = arguments.lease_name(name)
        count = arguments.integer(limit, "limit", most=SLOTS_MAX, least=1)
        written = arguments.text(name, "lease name")  # A key is mapped to its stored name as a whole, with its suffix.
        try:
            self.queue = arguments.lease_name(f"{written}/{QUEUE}")
        except ConfigError:
            most = TEXT_KEY_BYTES_MAX - len(f"/{QUEUE}")
            refuse("lease name", written, f"a set, or a key of at most {most} bytes, which leaves room for /{QUEUE}")
        self.slots = [arguments.lease_name(f"{written}/{number}") for number in range(count)]
        self.why = ""
        self._identity = arguments.identity(identity)
        self._campaigner = campaigner
        self._requester = campaigner.requester
        self._loop = asyncio.get_running_loop()
        self._asked: dict[_Answer, Campaign] = {}
        self._is_full = self._is_out_of_turn = False

    async def try_take(self, answer_s: float) -> Lease | None:
        """Return a free slot, or None if the callers ahead leave none.

        Args:
            answer_s: How long the whole call may take.

        Raises: The same errors as ``Client.try_acquire``.
        """
        with self._attempt():
            try:
                async with asyncio.timeout(answer_s):
                    if await self._ask(self.queue, is_waiting=False) or await self._wait_for_turn(0):
                        return self._keep(await self._try_slots())
                    return self._keep(None)
            except TimeoutError:
                raise OutcomeUnknown(self._trouble() or f"the quorum did not respond within {answer_s:g} s") from None

    async def wait(self, wait_s: float) -> Lease | None:
        """Wait for a slot, also through an outage. Return None if none was granted in time."""
        give_up_at = self._loop.time() + wait_s
        timer = self._loop.call_later(waiting.FIRST_LOOK_S, self._log_wait, wait_s)
        with self._attempt():
            try:
                async with asyncio.timeout(max(wait_s, SHORT_WAIT_MAX_S)):
                    if not await self._wait_for_turn(wait_s):
                        return self._keep(None)
                    try:
                        slot = await self._try_slots()
                    except ConnectionFailed, OutcomeUnknown, QuorumUnavailable:
                        slot = None  # Unlike a try, a request that waits outlasts an outage.
                    return self._keep(slot or await self._wait_for_slots(give_up_at - self._loop.time()))
            except TimeoutError:
                return self._keep(None)
            finally:
                timer.cancel()

    async def _wait_for_turn(self, wait_s: float) -> bool:
        """Return whether the caller may take a slot. Others that only pass through the queue are no reason to fail."""
        last_at = self._loop.time() + PASSING_MAX_S
        turn = self._ask(self.queue, is_waiting=True)
        await asyncio.wait({turn}, timeout=wait_s)
        while wait_s < PASSING_MAX_S and not turn.done() and await self._has_room():
            if self._loop.time() >= last_at:
                self._is_out_of_turn = True  # Those ahead leave a slot unused: they are many, or the first has died.
                return True
            await asyncio.wait({turn}, timeout=PASSING_LOOK_S)
        return turn.done() and bool(turn.result())

    async def _has_room(self) -> bool:
        try:
            # The last slot is the last to be taken, so one read usually decides.
            self._is_full = not (await self._vacant(self.slots[-1:]) or await self._vacant(self.slots[:-1]))
        except ConnectionFailed, OutcomeUnknown, QuorumUnavailable:
            self._is_full = False  # Unknown, so the caller waits on.
        return not self._is_full

    async def _try_slots(self) -> Lease | None:
        """Try the first slot, and then the others that a read finds vacant. To try all at once would win too many."""
        self._is_full = False
        if slot := await self._ask(self.slots[0], is_waiting=False):
            return slot
        vacant = await self._vacant(self.slots[1:])
        if self._is_out_of_turn:
            random.shuffle(vacant)  # Otherwise all such callers compete for each slot.
        for name in vacant:
            if slot := await self._ask(name, is_waiting=False):
                return slot
        self._is_full = True
        return None

    async def _vacant(self, names: Sequence[str]) -> list[str]:
        infos = await asyncio.gather(*map(self._campaigner.client.get, names))
        return [name for name, info in zip(names, infos, strict=True) if info is None or info.state != "held"]

    async def _wait_for_slots(self, wait_s: float) -> Lease | None:
        if wait_s <= 0:
            return None
        answers = [self._ask(name, is_waiting=True) for name in self.slots]
        for answer in answers[1:]:
            self._asked[answer].is_quiet = True
        await asyncio.wait(answers, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        return next((answer.result() or None for answer in answers if answer.done()), None)

    def _ask(self, name: str, *, is_waiting: bool) -> _Answer:
        """Request a key until the end of the attempt. No task is involved, so that end needs no ``await``."""
        campaign = self._campaigner.start_campaign(name, self._identity, duration=None, is_waiting=is_waiting)
        campaign.owner = answer = self._requester.create_future()
        self._asked[answer] = campaign
        self._campaigner.provisional.add(campaign)
        self._requester.session.pump()
        return answer

    def _keep(self, slot: Lease | None) -> Lease | None:
        """Exempt a slot from the end of the attempt, or note why there is none."""
        self._requester.check_open()  # Closing the client has released the slot.
        if slot is None:
            self.why = self._trouble() or self._describe_others()
        else:
            self._campaigner.provisional.difference_update(one for one in self._asked.values() if one.lease is slot)
        return slot

    @contextmanager
    def _attempt(self) -> Iterator[None]:
        """Finally withdraw all requests, and release all keys that are not kept. The queue goes last."""
        try:
            yield
        except LeaseRefused as error:
            if error.cause != CauseCode.SET_MISMATCH:
                raise
            # The queue is asked for first, and no shard has its name. So a shard is never taken for a slot.
            parent = split_part(self.queue)[0]
            text = f"{parent} is a single lease or a set of shards; a semaphore needs a set that is declared with keys"
            raise LeaseRefused(text, cause=error.cause) from None
        finally:
            while self._asked:
                answer, campaign = self._asked.popitem()
                self._requester.waiting.discard(answer)
                if not answer.cancel() and not answer.cancelled():
                    answer.exception()  # Otherwise asyncio logs that nobody has read it.
                self._campaigner.drop_provisional(campaign)

    def _trouble(self) -> str:
        """Return what an outage or a declaration has to do with the wait, or an empty string."""
        obstacles = (campaign.obstacle for campaign in self._asked.values())
        return str(self._requester.session.why_waiting() or next(filter(None, obstacles), ""))

    def _holds_all(self) -> bool:
        return {lease.name for lease in self._campaigner.leases.values()}.issuperset(self.slots)

    def _describe_others(self) -> str:
        taken = f"all slots are taken (limit {len(self.slots)})"
        if self._holds_all():
            return f"{taken}; their holder is this client itself, and slots are not reentrant"
        return taken if self._is_full else "earlier callers are still waiting"

    def _log_wait(self, wait_s: float) -> None:
        if not self._trouble():  # The session and the campaigner log that.
            level = logging.WARNING if wait_s == math.inf and self._holds_all() else logging.INFO
            logger.log(level, "%s: waiting for a slot: %s", self.name, self._describe_others(), extra=about(self.name))


async def acquire_slot(
    campaigner: Campaigner, name: str, *, limit: int, identity: str, timeout: Seconds | None
) -> Lease:
    """Implement the wait of ``Client.slot``, with the errors of ``Client.acquire``."""
    semaphore = Semaphore(campaigner, name, limit=limit, identity=identity)
    wait_s = arguments.limit(timeout)
    try:
        slot = await (semaphore.wait(wait_s) if wait_s > 0 else semaphore.try_take(campaigner.requester.timeout))
    except (OutcomeUnknown, QuorumUnavailable) as error:
        raise TimeoutError(f"{semaphore.name}: no slot was granted: {error}") from None
    if slot is None:
        within = f" within {wait_s:g} s" if wait_s > 0 else ""
        raise TimeoutError(f"{semaphore.name}: no slot was granted{within}: {semaphore.why}")
    return slot
