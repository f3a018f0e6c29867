"""``transfer`` for a user who may edit the LeaderLease, but is no administrator of the nodes: asks the operator.

``controller/leases/transfer.py`` describes the request. Its answer is an Event, and the status shows the new holder.
"""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from leaderlease import cli
from leaderlease.base.parsing.values import TEXT_CHARS_MAX, refuse
from leaderlease.cli import leases
from leaderlease.cli.plugin.copies import info_of, known_info, read_lease
from leaderlease.cli.plugin.kubectl import Forbidden, KubectlError, Unavailable
from leaderlease.cli.plugin.quorums import LEASES
from leaderlease.cli.plugin.settings import Settings
from leaderlease.controller.kube.resource import Json
from leaderlease.controller.leases.transfer import (
    ANNOTATION_TRANSFER,
    ANNOTATION_TRIED,
    ASK_TIMEOUT_S,
    Outcome,
    Request,
    annotation,
    parse_request,
)
from leaderlease.errors import ConfigError, LeaderLeaseError, LeaseRefused, NotHolder, OutcomeUnknown
from leaderlease.wire.session import LeaseInfo

PAUSE_S: Final = 0.25
"""The pause between two reads while the command waits."""
ERRORS: Final[dict[str, Callable[[str], LeaderLeaseError]]] = {
    Outcome.INVALID: ConfigError,
    Outcome.REFUSED: LeaseRefused,
    Outcome.NO_SUCCESSOR: LeaderLeaseError,
    Outcome.FAILED: OutcomeUnknown,
}
"""The error for each reason of an Event, with the exit code of ``leaderlease transfer``."""


async def transfer_by_operator(settings: Settings, name: str, successor: str, wait_s: float) -> None:
    """Ask the operator for a handover, and report the outcome as ``leaderlease transfer`` does.

    Raises:
        Forbidden: The user may not read or patch the LeaderLease.
        Unavailable: No operator has taken the request, so it was withdrawn.
        LeaderLeaseError: The request was refused, or the lease has no other holder after ``wait_s``.
    """
    body = await read_lease(settings, name)
    before = known_info(body)
    if before.holder is None:
        raise NotHolder(f"{name}: cannot transfer the lease because it is not held")
    request = Request(before.term, successor)
    if parse_request(str(request)) != request:
        refuse("--to", successor, f"the name of a pod, without spaces and of at most {TEXT_CHARS_MAX} characters")
    exchange = _Exchange(settings, name, body["metadata"], str(request))
    is_asked = await exchange.is_confirmed(await exchange.hand_in())

    async def successor_info() -> LeaseInfo | None:
        info = info_of(await read_lease(settings, name))
        return info if info.holder is not None and info.term > before.term else None

    after = await _poll(successor_info, wait_s) if wait_s else None
    if after is None and (wait_s or not is_asked):
        done = f"{before.holder.name} was asked to step down" if is_asked else "the operator's answer is unknown"
        raise OutcomeUnknown(
            f"{name}: {done}, and the status shows no new holder after {wait_s:g} s. The holder may be finishing its "
            f"work, so increase --wait, or see `kubectl leaderlease why {name}`"
        )
    if after is not None and not successor and after.holder == before.holder:
        raise LeaderLeaseError(
            f"{name}: {before.holder.name} stepped down but reacquired the lease in term {after.term}"
        )
    leases.show_transfer(settings.output, before, after, successor)


@dataclass(frozen=True, slots=True)
class _Exchange:
    """One request to the operator. ``metadata`` is that of the LeaderLease, and ``value`` that of the annotation."""

    settings: Settings
    name: str
    metadata: Json
    value: str

    async def hand_in(self) -> int:
        """Write the request, wait until the operator takes it, and return the resourceVersion that had it first."""
        annotations = {ANNOTATION_TRANSFER: self.value, ANNOTATION_TRIED: None}
        is_taken = None
        try:
            written = await self._patch(
                "merge", {"metadata": {"uid": self.metadata["uid"], "annotations": annotations}}
            )
            is_taken = await _poll(self._is_taken, self.settings.timeout_s)
        except Forbidden:
            raise
        except KubectlError, asyncio.CancelledError:  # also after Ctrl-C, no request may stay behind
            await self._withdraw()
            raise
        if not is_taken and await self._withdraw():
            raise Unavailable(
                f"{self.name}: no operator has answered within {self.settings.timeout_s:g} s, so the request was "
                "withdrawn; check that the operator is running, or increase --timeout"
            )
        return int(written["metadata"]["resourceVersion"])

    async def is_confirmed(self, version: int) -> bool:
        """Return whether an Event says that the holder was asked. Raise the error that an Event reports."""
        where = (
            f"--namespace={self.metadata['namespace']}",
            f"--field-selector=involvedObject.uid={self.metadata['uid']}",
        )

        async def answer() -> Json | None:
            events = (await self.settings.kubectl.json("get", *where, "events"))["items"]
            ours = [one for one in events if annotation(one) == self.value and _version(one) >= version]
            return min(ours, key=_version, default=None)

        try:
            found = await _poll(answer, ASK_TIMEOUT_S + self.settings.timeout_s)
        except Forbidden as error:
            cli.warn(f"a refusal of the operator cannot be shown: {error}")
            return False
        if found is not None and (error_of := ERRORS.get(found["reason"])):
            raise error_of(f"{self.name}: {found['message']}")
        return found is not None

    async def _is_taken(self) -> bool:
        return annotation(await read_lease(self.settings, self.name)) != self.value

    async def _withdraw(self) -> bool:
        """Remove and record the request. Return False if it is gone, because the operator may then act on it."""
        request, tried = (
            f"/metadata/annotations/{one.replace('/', '~1')}" for one in (ANNOTATION_TRANSFER, ANNOTATION_TRIED)
        )
        steps = [{"op": "test", "path": request, "value": self.value}, {"op": "move", "from": request, "path": tried}]
        try:
            await self._patch("json", steps)
        except KubectlError:
            if await self._is_taken():
                return False
            raise
        return True

    async def _patch(self, kind: str, patch: object) -> Json:
        # The operator takes the age of a request from the latest write of its field manager.
        flags = (f"--type={kind}", f"--patch={json.dumps(patch)}", "--field-manager=kubectl-leaderlease")
        target = (f"--namespace={self.metadata['namespace']}", "--", LEASES, self.metadata["name"])
        written: Json = await self.settings.kubectl.json("patch", *flags, *target)
        return written


def _version(event: Json) -> int:
    return int(event["involvedObject"].get("resourceVersion") or 0)


async def _poll[Found](read: Callable[[], Awaitable[Found]], timeout_s: float) -> Found:
    """Read until the result is true, or the time is over. A read is never cut off, because kubectl may be slow."""
    give_up_s = time.monotonic() + timeout_s
    while not (found := await read()) and time.monotonic() < give_up_s:  # noqa: ASYNC110  (nothing reports a change)
        await asyncio.sleep(PAUSE_S)
    return found
