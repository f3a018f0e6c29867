"""``leader.json``: the same answers for programs that would rather read a file.

Rule 1: the file is replaced in one step, and removed when the sidecar ends.
Rule 2: the file states when ``is_leader`` expires, as a CLOCK_BOOTTIME reading of this boot. A reader that checks this
        deadline is safe even if the sidecar has died.
Rule 3: a file that cannot be replaced is removed, unless the terms that it reports still lead. If that fails too, the
        release waits for the last deadline.
Rule 4: the file of the previous process stays while a lease is being resumed, unless it reports a term that has ended.
Rule 5: a thread writes the file. Deadlines are computed before that, so a late write cannot extend them. A write counts
        as published from the moment that it is submitted.
"""

import logging
import math
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from leaderlease.background.worker import Worker
from leaderlease.client.core.clock import Clock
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
    valid_until_boottime_ms: int | None = None


class _Change(NamedTuple):
    """What the file shall hold next.

    Attributes:
        content: None removes the file.
        standing: The result of ``_standing_term`` for each lease.
    """

    content: bytes | None
    claims: list[Claim]
    standing: dict[str, int | None]


class _Content(msgspec.Struct):
    leases: dict[str, Claim]


class LeaderFile:
    """Writes the file; with no path, does nothing.

    Args:
        worker: Writes the file (rule 5); None: the caller does.
    """

    def __init__(self, path: Path | None, views: Sequence[View], clock: Clock, worker: Worker | None = None) -> None:
        self._path = path
        self._views = views
        self._clock = clock
        self._worker = worker
        self._boot_id = boot_id()
        self._is_failing = False
        self._lock = threading.Lock()
        """Protects the next two attributes. It is never held during a system call."""
        self._next: _Change | None = None
        self._claims = [] if path is None else _read_claims(path)
        """The terms that lead according to the file on the disk, or to the write that is under way."""

    def reports(self, view: View) -> bool:
        """Return whether the file says, or may soon say, that this sidecar leads."""
        return any(claim.lease == view.name for claim in self._possible_claims())

    def deadline_ms(self, view: View) -> float:
        """Return the latest deadline that the file has, or may soon have, for a lease; 0 if there is none."""
        claims = [claim for claim in self._possible_claims() if claim.lease == view.name]
        return max((claim.valid_until_boottime_ms or math.inf for claim in claims), default=0.0)

    def write(self) -> None:
        """Replace the file with the present state. A failure is logged once (rules 3 and 4)."""
        if self._path is None:
            return
        is_starting = any(view.state == "starting" for view in self._views)
        standing = {view.name: _standing_term(view) for view in self._views}
        if is_starting and not _is_wrong(self._possible_claims(), standing):
            return
        leases = {view.name.partition("/")[2]: self._describe(view) for view in self._views}
        content = msgspec.json.encode({**next(iter(leases.values())), "leases": leases})
        claims = [msgspec.convert(one, Claim) for one in leases.values() if one["is_leader"]]
        self._submit(_Change(content + b"\n", claims, standing))

    def retry(self) -> None:
        """Write the file again if the last attempt failed."""
        if self._is_failing:
            self.write()

    def remove(self) -> None:
        """Remove the file, because it will no longer be updated."""
        if self._path is not None:
            self._submit(_Change(None, [], {}))

    def _possible_claims(self) -> list[Claim]:
        with self._lock:
            return self._claims + ([] if self._next is None else self._next.claims)

    def _submit(self, change: _Change) -> None:
        with self._lock:
            self._next = change
        if self._worker is None:
            self._apply()
        else:
            self._worker.submit(self._apply, self._path)

    def _apply(self) -> None:
        assert self._path is not None
        with self._lock:
            change = self._next
            self._next = None
            before = self._claims
            if change is None:
                return
            self._claims = before + change.claims
        if change.content is None:
            after = [] if self._unlink(self._path) else before
        else:
            try:
                write_atomically(self._path, change.content, 0o644)
            except OSError as error:
                if not self._is_failing:
                    log.warning("--file %s cannot be written: %s", self._path, error)
                is_useless = not before or _is_wrong(before, change.standing)
                after = [] if is_useless and self._unlink(self._path) else before
                self._is_failing = True
            else:
                after = change.claims
                self._is_failing = False
        with self._lock:
            self._claims = after

    def _unlink(self, path: Path) -> bool:
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            if not self._is_failing:
                log.warning("--file %s cannot be removed: %s", path, error)
            return False
        return True

    def _describe(self, view: View) -> dict[str, Any]:
        # The deadline is from a reading before the validity was computed, so it is never too late.
        boot_ms = self._clock().boot_ms
        document: dict[str, Any] = msgspec.to_builtins(view.document())
        remaining_ms = document["remaining_ms"]
        until_ms = None if remaining_ms is None or not document["is_leader"] else int(boot_ms + remaining_ms)
        return {**document, "valid_until_boottime_ms": until_ms, "boot_id": self._boot_id}


def _standing_term(view: View) -> int | None:
    """Return the term that the file may report: 0 for none, None for any, because the lease is being resumed."""
    if view.state == "starting":
        return None
    return view.term if view.is_leader() else 0


def _is_wrong(claims: list[Claim], standing: dict[str, int | None]) -> bool:
    """Return whether one of these claims is for a term that no longer leads."""
    return any(standing.get(claim.lease) not in (None, claim.term) for claim in claims)


def _read_claims(path: Path) -> list[Claim]:
    try:
        if not path.is_file():
            return []
        with path.open("rb") as file:
            content = msgspec.json.decode(file.read(FILE_BYTES_MAX), type=_Content)
    except (OSError, ValueError, RecursionError):
        return []
    return [claim for claim in content.leases.values() if claim.is_leader]
