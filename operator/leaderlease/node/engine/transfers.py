"""Requests to step down: a request reaches the node that serves the holder, or the caller learns that it did not.

Rule 1: a lease that admits no new holder is not transferred, because nobody would lead afterwards.
Rule 2: a request is complete when a node that serves the holder has it. A holder may be between two nodes, so the
        search is repeated as long as the caller waits.
Rule 3: members of earlier versions do not report whom they serve. If one of them answers, all members are asked once,
        as these versions expect.
"""

from collections.abc import Callable
from typing import Final

from leaderlease.node.engine.client_session import LEASE
from leaderlease.node.engine.driver import Driver
from leaderlease.node.engine.leases import Leases, OnEnd
from leaderlease.node.engine.reads import Reading, Reads, ReadState
from leaderlease.paxos.messages import StepDown
from leaderlease.wire.session import Spec, StepDownRequested

LOOK_AGAIN_MS: Final = 250
"""Pause between two searches for the node that serves a holder."""
DELIVERY_MAX_MS: Final = 10_000
"""After this the caller hears that the outcome is unknown."""


class Transfers:
    """Handles the requests to step down that one node receives."""

    def __init__(self, driver: Driver, reads: Reads, leases: Leases, spec_of: Callable[[str], Spec | None]) -> None:
        self._driver = driver
        self._reads = reads
        self._leases = leases
        self._spec_of = spec_of

    def ask(self, name: str, successor: str, on_end: OnEnd) -> None:
        """Ask the holder to step down; ``successor`` may name the next."""
        spec = self._spec_of(name)
        if spec is not None and spec.mode != "Active":
            on_end(0, "refused", f"{name} is {spec.mode}: it admits no new holder, so there would be no leader")
            return
        self._check(name, successor, self._driver.ports.now_ms() + DELIVERY_MAX_MS, on_end)

    def _check(self, name: str, successor: str, until_ms: int, on_end: OnEnd) -> None:
        driver, key = self._driver, LEASE + name
        if term := self._tell(key, successor):
            on_end(term, "", "")
            return

        def on_read(reading: Reading) -> None:
            value = reading.value
            if reading.state is ReadState.UNAVAILABLE:
                on_end(0, "quorum", driver.quorum.missing(reading.answered))
            elif reading.is_vacant or value is None:
                on_end(0, "not_holder", f"{name}: nobody holds it")
            elif reading.served_by or reading.is_unsaid:
                step_down = StepDown(key, successor, value.term)
                for member in reading.served_by or driver.quorum.members - {driver.member}:
                    driver.send(member, step_down)
                on_end(value.term, "", "")
            elif driver.ports.now_ms() < until_ms:
                driver.ports.call_later(LOOK_AGAIN_MS, lambda: self._check(name, successor, until_ms, on_end))
            else:
                on_end(
                    0,
                    "unknown",
                    f"{name}: its holder is not connected to any node, so it could not be asked; try again",
                )

        self._reads.read(key, on_read, is_complete=True)

    def serves(self, key: str) -> bool:
        """Return whether this node serves the holder."""
        return self._served(key) is not None

    def _served(self, key: str) -> tuple[str, int] | None:
        """Return nonce and term of the holder that this node serves."""
        lease = self._leases.states.get(key)
        tenure = lease.tenure if lease is not None else None
        return (tenure.nonce, tenure.value.term) if tenure is not None else None

    def _tell(self, key: str, successor: str, term: int = 0) -> int:
        """Pass the request on to a holder that this node serves; return its term, 0 if there is none here."""
        served = self._served(key)
        if served is None or term not in (0, served[1]):
            return 0
        lease = self._leases.states[key]
        assert lease.tenure is not None
        session = self._leases.sessions.get(lease.tenure.session)
        if session is None:
            return 0
        holder = lease.tenure.value.holder
        # The previous holder may have released while the request was on its way. Then the successor has the lease.
        if holder is None or holder.name != successor:
            session.push(StepDownRequested(key[len(LEASE) :], served[0], successor))
        return served[1]

    def on_step_down(self, origin: str, message: StepDown) -> None:
        """Handle another node's request that the holder served here step down, or that its renewals stop."""
        if message.nonce:
            self._leases.end_for_others(message.key, message.nonce)
        else:
            self._tell(message.key, message.successor, message.term)
