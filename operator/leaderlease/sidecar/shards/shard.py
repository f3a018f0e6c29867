"""One shard in a sidecar: the lease state machine, without a campaign or a timer of its own (P16)."""

from msgspec.structs import replace

from leaderlease.client.lease import Lease
from leaderlease.sidecar.driver import LeaseDriver
from leaderlease.sidecar.lease import effects, machine
from leaderlease.sidecar.lease.state import Application, TermPhase


class Shard(LeaseDriver):
    """Runs the terms that the balancer obtains for one shard."""

    @property
    def phase(self) -> TermPhase:
        """The phase of the current term."""
        return self._state.phase

    @property
    def term(self) -> int:
        """The latest term that this process was granted."""
        assert self._lease is not None
        return self._lease.term

    @property
    def due_ms(self) -> float:
        """When to release the shard if nothing else happens. May be infinite."""
        return machine.due_ms(self._state)

    def begin(self, lease: Lease, application: Application) -> None:
        """Begin a term. ``application`` is needed because a shard without a term gets no events."""
        self._state = replace(self._state, application=application)
        self._begin_term(lease)

    def _carry_out(self, effect: effects.Effect) -> None:
        if isinstance(effect, effects.ReleaseTerm):
            # Nobody waits in a queue, so a successor would only keep the shard vacant.
            effect = replace(effect, successor="")
        super()._carry_out(effect)
