"""``leader.json``: the same answers for programs that would rather read a file.

Rule 1: the file is replaced in one step, and removed when the sidecar ends.
Rule 2: the file states when ``is_leader`` expires, as a CLOCK_BOOTTIME reading of this boot. A reader that checks this
        deadline is safe even if the sidecar has died.
Rule 3: a file that cannot be replaced is removed, unless the terms that it reports still lead. If that fails too, the
        release waits for the last deadline.
Rule 4: the file of the previous process stays while a lease is being resumed, unless it reports a term that has ended.
"""

import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from leaderlease.client.clock import Clock
from leaderlease.sidecar.identity import boot_id, write_atomically
from leaderlease.sidecar.view import View

FILE_BYTES_MAX: Final = 1 << 20
"""How much of the previous process's file is read."""

log = logging.getLogger(__name__)


class Claim(msgspec.Struct, frozen=True):
    """What the file says about the leadership of one lease."""

    lease: str
    is_leader: bool
    term: int


class _Content(msgspec.Struct):
    leases: dict[str, Claim]


class LeaderFile:
    """Writes the file; with no path, does nothing."""

    def __init__(self, path: Path | None, views: Sequence[View], clock: Clock) -> None:
        self._path = path
        self._views = views
        self._clock = clock
        self._boot_id = boot_id()
        self._is_failing = False
        self._claims = {} if path is None else _read_claims(path)
        """The leases that this sidecar leads according to the file on the disk."""

    def reports(self, view: View) -> bool:
        """Return whether the file says that this sidecar leads."""
        return view.name in self._claims

    def write(self) -> None:
        """Replace the file with the present state. A failure is logged once (rules 3 and 4)."""
        if self._path is None or (any(view.state == "starting" for view in self._views) and not self._is_wrong()):
            return
        leases = {view.name.partition("/")[2]: self._describe(view) for view in self._views}
        content = msgspec.json.encode({**next(iter(leases.values())), "leases": leases})
        try:
            write_atomically(self._path, content + b"\n", 0o644)
        except OSError as error:
            if not self._is_failing:
                log.warning("--file %s cannot be written: %s", self._path, error)
            if self._is_wrong() or not self._claims:
                self.remove()
            self._is_failing = True
        else:
            self._is_failing = False
            self._claims = {one["lease"]: msgspec.convert(one, Claim) for one in leases.values() if one["is_leader"]}

    def retry(self) -> None:
        """Write the file again if the last attempt failed."""
        if self._is_failing:
            self.write()

    def remove(self) -> None:
        """Remove the file, because it will no longer be updated."""
        if self._path is None:
            return
        try:
            self._path.unlink(missing_ok=True)
        except OSError as error:
            if not self._is_failing:
                log.warning("--file %s cannot be removed: %s", self._path, error)
        else:
            self._claims = {}

    def _is_wrong(self) -> bool:
        """Return whether the file reports a term that no longer leads."""
        return any(
            view.state != "starting" and not (view.is_leader() and view.term == claim.term)
            for view in self._views
            if (claim := self._claims.get(view.name)) is not None
        )

    def _describe(self, view: View) -> dict[str, Any]:
        # The deadline is from a reading before the validity was computed, so it is never too late.
        boot_ms = self._clock().boot_ms
        document: dict[str, Any] = msgspec.to_builtins(view.document())
        remaining_ms = document["remaining_ms"]
        until_ms = None if remaining_ms is None or not document["is_leader"] else int(boot_ms + remaining_ms)
        return {**document, "valid_until_boottime_ms": until_ms, "boot_id": self._boot_id}


def _read_claims(path: Path) -> dict[str, Claim]:
    try:
        if not path.is_file():
            return {}
        with path.open("rb") as file:
            content = msgspec.json.decode(file.read(FILE_BYTES_MAX), type=_Content)
    except (OSError, ValueError, RecursionError):
        return {}
    return {claim.lease: claim for claim in content.leases.values() if claim.is_leader}
