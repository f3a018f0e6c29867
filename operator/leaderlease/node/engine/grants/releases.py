"""Handles revocations, and releases requested by an administrator or by a holder that another node serves.

- A quorum read determines whether the given nonce holds the lease. A lease is never released by holder name (H19).
- Only the holder's own release stops the timers of an expiring lease. For any other caller, the holder's node stops
  renewing and notifies the holder, and the lease then expires. Otherwise a new holder could start while the old holder
  is still working (H23).
- Releasing a permanent lock requires a durable write. Otherwise the lock would reappear after a restart.
- A repeated release succeeds if its term has ended, because its first copy may have ended it (S17).
"""

from dataclasses import dataclass

from leaderlease.node.engine.core.client_session import LEASE, Session
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.node.engine.core.relayed import plain_name
from leaderlease.node.engine.grants.declarations import OnEnd
from leaderlease.node.engine.grants.leases import Leases, is_known_here
from leaderlease.node.engine.grants.presence import Presence
from leaderlease.node.engine.lease.effects import StopTimers
from leaderlease.node.engine.lease.events import ReleaseQueued, ReleaseRequested
from leaderlease.node.engine.lease.state import PendingRelease, ReleaseKind
from leaderlease.paxos.lease import NONCE_HEX
from leaderlease.paxos.messages import StepDown
from leaderlease.wire.session import ReleaseRequest


@dataclass(eq=False, repr=False)
class Releases:
    """Handles requests to release or revoke a lease."""

    driver: Driver
    reads: Reads
    leases: Leases
    presence: Presence

    def release(self, session: Session, message: ReleaseRequest, on_end: OnEnd) -> None:
        """Release the lease held by a nonce, regardless of which node serves the holder.

        The holder is always identified by its nonce, never by its name (H19).
        """

        def on_ended(term: int, code: str, text: str) -> None:
            is_done = code == "not_holder" and message.is_repeat
            held = self.driver.chosen.term_of(message.name, message.nonce) if is_done else 0
            if held:
                on_end(held, "", "")
            else:
                on_end(term, code, text)

        # Probe the successor now: if it waits at the holder's node, it gets the lease in the same ballot, without the
        # usual probe.
        self.presence.check_successor(
            LEASE + message.name,
            plain_name(message.successor),
            lambda present: self._release(session, message, present, on_ended),
        )

    def _release(self, session: Session, message: ReleaseRequest, successor: str, on_end: OnEnd) -> None:
        name = message.name
        nonce = message.nonce
        is_holder = message.is_holder
        key = LEASE + name
        if is_known_here(self.leases.states.get(key), nonce):
            caller = self.leases.caller(on_end)
            event = ReleaseRequested(
                session=session.number, nonce=nonce, successor=successor, is_holder=is_holder, caller=caller
            )
            self.leases.take(key, event)
            return

        def on_read(reading: Reading) -> None:
            value = reading.value if reading.value is not None and reading.value.nonce == nonce else None
            if reading.state is ReadState.UNAVAILABLE:
                on_end(0, "quorum", self.driver.quorum.missing(reading.answered))
                if is_holder and len(nonce) == NONCE_HEX:
                    # The client may exit before a majority is available, and no other client knows the nonce.
                    self.leases.take(key, ReleaseQueued(PendingRelease(nonce, ReleaseKind.RELEASED)))
            elif value is not None and not value.is_permanent and not is_holder:
                self.driver.broadcast(StepDown(key=key, successor="", term=value.term, nonce=nonce))
                self.leases.end_for_others(key, nonce)
                on_end(value.term, "", "")
            elif value is not None and not value.is_permanent and reading.state is ReadState.CHOSEN:
                self.leases.stop_timers(key, StopTimers(frozenset({reading.ballot}), value, successor))
                on_end(value.term, "", "")
            elif len(nonce) == NONCE_HEX and (is_holder or value is not None or message.is_repeat):
                # If some node is still acquiring the lease for this nonce, a separate ballot releases that too.
                # It also completes a tombstone that the first node of a repeated request has left half written.
                self.leases.take(
                    key,
                    ReleaseQueued(
                        PendingRelease(nonce, ReleaseKind.RELEASED, self.leases.caller(on_end), is_holder=is_holder)
                    ),
                )
            else:
                on_end(0, "not_holder", f"{name}: the lease is not held with this nonce")

        self.reads.read(key, on_read)

    def revoke(self, name: str, term: int, on_end: OnEnd) -> None:
        """Revoke the permanent lock held in ``term``, at an administrator's explicit request."""
        key = LEASE + name

        def on_read(reading: Reading) -> None:
            value = reading.value
            if reading.state is ReadState.UNAVAILABLE:
                on_end(0, "quorum", self.driver.quorum.missing(reading.answered))
            elif value is None or value.holder is None or value.term != term:
                now = f"its term is {value.term}" if value is not None else "the lease has never been held"
                on_end(0, "not_holder", f"{name}: the lease is not held in term {term}; {now}")
            elif not value.is_permanent:
                text = (
                    f"{name}: only a permanent lock can be revoked, and this lease expires; to end it sooner, ask "
                    f"its holder to step down: leaderlease transfer {name}"
                )
                on_end(0, "refused", text)
            else:
                self.leases.take(
                    key, ReleaseQueued(PendingRelease(value.nonce, ReleaseKind.REVOKED, self.leases.caller(on_end)))
                )

        self.reads.read(key, on_read)
