"""Records process pauses and node outages, to check the availability guarantee in docs/failures.md.

Pods run on this kernel, so ``/proc`` shows their processes. Nodes are queried at their pod addresses.
"""

import contextlib
import http.client
import json
import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from e2e.harness import kube
from e2e.harness.journal import boottime_ms
from e2e.harness.members import DELETED
from support.losses import ROUND_TRIP_MS, WRITE_MS, Losses, weigh
from support.promise import Cut, Holding, Members, Surroundings, Trouble
from support.witness import Readiness, Watched, Witness

NODES = tuple(f"{kube.RELEASE}-node-{ordinal}" for ordinal in range(5))
HTTP_PORT = 7402
ASK_TIMEOUT_S = 1.0
ASK_PERIOD_S, SEARCH_PERIOD_MS = 0.5, 500.0
"""The polling is slow because three scenarios measure at the same time on two cores."""
CHANGE_MS = 5_000.0
"""The assumed length of a membership change. Nodes report a new epoch only after the change is complete."""
CROWD = "/app/crowd.py"
"""The program that holds leases through the SDK. The other holders are sidecars."""
POD = re.compile(r"pod([0-9a-f-]{36})")


@dataclass(frozen=True)
class Found:
    """A process of a node or a holder. A node is identified by its name, and a holder by its pod UID."""

    watched: Watched
    uid: str
    address: str = ""


class Watch:
    """Discovers node and holder processes, and records their pauses and outages while ``watching`` is active."""

    def __init__(self) -> None:
        self.witness = Witness(self._processes)
        self.readiness = [Readiness(name, partial(self._ask, name), ASK_PERIOD_S) for name in NODES]
        self._running: dict[int, Found] = {}
        self._found: set[Found] = set()
        self._foreign: set[int] = set()
        self._searched_ms = -math.inf
        self._epochs: dict[str, Members] = {}
        self._began_ms = boottime_ms()

    def weigh(self, holdings: Sequence[Holding], leases: int = 1) -> Losses:
        """Check ``holdings`` against the availability guarantee, given the pauses and faults recorded so far."""
        downs = [down for one in self.readiness for down in one.downs()]
        troubles: list[Trouble] = [*self.witness.troubles, *downs, *DELETED, *self._cuts()]
        return weigh(holdings, Surroundings(self._members(), troubles, ROUND_TRIP_MS, WRITE_MS, leases))

    def _cuts(self) -> Iterator[Cut]:
        found = set(self._found)
        for partition in kube.PARTITIONS:
            if partition.until_ms > self._began_ms:
                inside = {one.watched.name for one in found if one.uid in partition.pods}
                outside = {one.watched.name for one in found} - inside
                yield from (Cut(a, b, partition.since_ms, partition.until_ms) for a in inside for b in outside)

    def _members(self) -> list[Members]:
        """Return the quorum members of each membership epoch. An epoch is assumed to last until the next is seen."""
        epochs = sorted(self._epochs.values(), key=lambda epoch: epoch.since_ms)
        ends_ms = [*(epoch.since_ms for epoch in epochs[1:]), math.inf]
        return [
            Members(epoch.names, epoch.since_ms - CHANGE_MS, max(epoch.until_ms, end_ms))
            for epoch, end_ms in zip(epochs, ends_ms, strict=False)
        ]

    def _processes(self) -> dict[int, Watched]:
        if boottime_ms() > self._searched_ms + SEARCH_PERIOD_MS:
            self._searched_ms = boottime_ms()
            pids = {int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()}
            self._foreign &= pids
            found = {pid: self._running.get(pid) or self._identify(pid) for pid in pids - self._foreign}
            self._running = {pid: one for pid, one in found.items() if one is not None}
            self._found.update(self._running.values())
        return {pid: one.watched for pid, one in self._running.items()}

    def _identify(self, pid: int) -> Found | None:
        """Identify a process as a node or a holder. A process that runc is still starting is checked again later."""
        with contextlib.suppress(OSError):
            process = Path(f"/proc/{pid}")
            words = (process / "cmdline").read_text(errors="replace").split("\0")
            if pod := POD.search((process / "cgroup").read_text()):
                if "sidecar" in words or CROWD in words:
                    return Found(Watched(pod[1], writes_journal="sidecar" not in words), pod[1])
                if "node" in words:
                    address, *names = (process / "root/etc/hosts").read_text().splitlines()[-1].split()
                    if f".{kube.NAMESPACE}." in names[0]:
                        return Found(Watched(names[-1]), pod[1], address)
            elif "runc" not in words[0] and words[0]:
                self._foreign.add(pid)
        return None

    def _ask(self, name: str) -> int:
        """Query a node and record the members that it reports. Return its PID, or 0 if it is not ready."""
        pid = max((pid for pid, one in self._running.items() if one.watched.name == name), default=0)
        node = self._running.get(pid)
        if node is None or _get(node.address, "/readyz") is None:
            return 0
        if answer := _get(node.address, "/v1/members"):
            body, now_ms = json.loads(answer), boottime_ms()
            members = {one["uuid"]: one["name"] for one in body["nodes"] if one["role"] == "Member"}
            key = f"{body['epoch']} {sorted(members)}"
            since_ms = self._epochs[key].since_ms if key in self._epochs else now_ms
            self._epochs[key] = Members(tuple(members.values()), since_ms, now_ms)
        # The response may have come from a newer process in the same pod.
        return pid if Path(f"/proc/{pid}").exists() else 0


def _get(address: str, path: str) -> bytes | None:
    with (
        contextlib.suppress(OSError, http.client.HTTPException),
        contextlib.closing(http.client.HTTPConnection(address, HTTP_PORT, timeout=ASK_TIMEOUT_S)) as connection,
    ):
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.read() if answer.status == http.client.OK else None
    return None


@contextlib.contextmanager
def watching() -> Iterator[Watch]:
    """Record process pauses and node outages while the block runs."""
    watch = Watch()
    with contextlib.ExitStack() as stack:
        for one in (watch.witness, *watch.readiness):
            stack.enter_context(one)
        yield watch
