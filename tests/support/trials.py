"""A singleton's pods, terms and status, with the operator's planners between them. The test plays nodes and kubelet."""

from typing import Any

from msgspec.structs import replace

from leaderlease.controller.actions import Annotate, PatchStatus, Post
from leaderlease.controller.connections.quorum_view import LeaseHistory, Term
from leaderlease.controller.kube.lease_status import lease_status
from leaderlease.controller.kube.pods import Pod, Standby
from leaderlease.controller.kube.timestamps import timestamp
from leaderlease.controller.leases.handover import Known, decide
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.leases.standbys import plan_annotations
from leaderlease.controller.leases.status import plan_status
from leaderlease.diagnosis.facts import Exit
from support.observations import AT_MS, holder, observed, pod

PASSES_MAX = 4


class Rollout:
    """The lease ``billing``. A pod's name is its revision and a number, such as ``new-1``.

    Attributes:
        services: The Services without the role that select all pods.
        facts: Further fields of the observation.
        events: The Events so far, by name.
    """

    def __init__(self, spec: Any = None) -> None:
        self.spec = spec
        self.pods: dict[str, Pod] = {}
        self.services: list[str] = []
        self.facts: dict[str, Any] = {}
        self.history = LeaseHistory()
        self.status: dict[str, Any] = {}
        self.events: dict[str, Any] = {}
        self.now_ms = AT_MS
        self.pause_s: float | None = None

    @classmethod
    def settled(cls, *names: str, spec: Any = None) -> Rollout:
        """Return a lease whose first pod leads and has proven its revision."""
        made = cls(spec)
        made.start(*names)
        made.elect(names[0])
        made.change(names[0], is_ready=True)
        assert made.ask() is None
        for name in names:
            made.change(name, is_ready=True)
        made.events.clear()
        return made

    def start(self, *names: str, **changes: Any) -> None:
        """Create running pods, each a second after the last."""
        for name in names:
            self.now_ms += 1_000
            now = timestamp(self.now_ms)
            fields = {
                "standby": Standby(name.rpartition("-")[0]),
                "created": now,
                "workload": "deployment/billing",
                **changes,
            }
            usual = {"is_singleton": True, "is_ready": False, "running_since": now, "injected": frozenset({"billing"})}
            self.pods[name] = pod(name, **(usual | fields))

    def change(self, name: str, **changes: Any) -> None:
        """Report another state of a pod."""
        self.pods[name] = replace(self.pods[name], **changes)

    def exit(self, name: str, code: int = 1, reason: str = "Error", *, ago_ms: int = 0) -> None:
        """Report that a pod's container has exited, and runs again."""
        last = Exit(
            container="app",
            code=code,
            reason=reason,
            at=timestamp(self.now_ms - ago_ms),
            restarts=1,
            is_init=False,
            is_previous=True,
        )
        self.change(name, last_exit=last, is_ready=False)

    def elect(self, name: str | None, after: str = "Transferred") -> None:
        """End the current term for the reason ``after``, and grant the next one unless ``name`` is None."""
        terms = self.history.terms
        if self.history.holder is not None:
            terms = (replace(terms[0], ended_ms=self.now_ms, reason=after), *terms[1:])
        who = name and replace(holder(name), pod_uid=self.pods[name].uid)
        new = (Term(self.history.term + 1, who, self.now_ms),) if who else ()
        self.history = LeaseHistory((*new, *terms))

    def seen(self) -> Observed:
        """Return what an operator that has just started would observe."""
        services = {one.uid: self.services for one in self.pods.values()}
        facts = {"pods": tuple(self.pods.values()), "services": services, "now": timestamp(self.now_ms), **self.facts}
        seen = observed(self.history, self.spec, **facts)
        return replace(seen, body={**seen.body, "status": self.status})

    def ask(self, after_s: float = 0, *, silent: str = "", can_write: bool = True) -> str | None:
        """Let time pass, make all writes, and return the pod for which the holder is asked to step down.

        Each call is a new operator, so only the status and the pods remember anything.
        """
        self.now_ms += round(after_s * 1_000)
        for _ in range(PASSES_MAX if can_write else 0):
            if not self._write():
                break
        else:
            assert not can_write, "the writes never end"
        known = Known(
            self.history.holder.nonce if self.history.holder else "", silent=((silent, 5.0),) if silent else ()
        )
        decision = decide(self.seen(), self.pods.values(), known, now_s=0, unix_s=self.now_ms / 1_000)
        self.pause_s = decision.pause_s
        return decision.successor if decision.reason else None

    def _write(self) -> bool:
        actions = list(plan_annotations(self.seen())) or plan_status(self.seen())
        for action in actions:
            match action:
                case Annotate(one, _, value):
                    self.change(one.name, standby=replace(one.standby, verdict=value))
                case Post(body):
                    self.events[body["metadata"]["name"]] = body
                case PatchStatus():
                    self.status = action.status
        return bool(actions)

    def verdict(self, revision: str) -> str:
        """Return the stored verdict on a revision, with the reason of a failure."""
        (found,) = (one for one in self.status["revisions"] if one["name"] == revision)
        return f"{found['verdict']} {found.get('reason', '')}".strip()

    def codes(self) -> dict[str, str]:
        """Return the first word of each pod's annotation."""
        return {name: one.standby.code for name, one in self.pods.items() if one.standby is not None}

    def condition(self, kind: str = "Ready") -> Any:
        """Return a stored condition. It is false if it is absent."""
        return lease_status({"status": self.status}).condition(kind)

    def reasons(self, kind: str) -> list[str]:
        """Return the reasons of the Events about revisions and standbys that have a type."""
        return [one["reason"] for one in self.events.values() if (one["action"], one["type"]) == ("Try", kind)]
