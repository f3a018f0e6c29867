"""Writes ``leader.json``, which contains the same state as the HTTP API, for applications that prefer to read a file.

- The file is replaced atomically, and is removed when the sidecar exits.
- The file includes the CLOCK_BOOTTIME deadline at which ``is_leader`` expires. A reader that checks this deadline is
  safe even if the sidecar has crashed.
- If the file cannot be replaced, it is removed, unless the leadership that it reports is still accurate. If the removal
  also fails, the lease is not released until the deadline in the file has passed.
- The previous process's file is preserved while a lease is being resumed, unless the file reports a term that is over.
- A background thread writes the file, unless it is in memory. Deadlines are computed beforehand, so a delayed write
  cannot extend them. A write is treated as visible to readers as soon as it is queued.
"""

import logging
import math
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from leaderlease.base.atomic_write import write_atomically
from leaderlease.base.background.worker import Worker
from leaderlease.client.core.clock import Clock
from leaderlease.conventions.sets import shard_name
from leaderlease.pod.state_dir import boot_id
from leaderlease.sidecar.view import View

FILE_BYTES_MAX: Final = 16 << 20
"""Maximum number of bytes to read from a ``leader.json`` left by the previous sidecar process."""

log = logging.getLogger(__name__)


class Claim(msgspec.Struct, frozen=True):
    """The leadership status that ``leader.json`` reports for one lease."""

    lease: str
    is_leader: bool
    term: int
    valid_until_boottime_ms: int | None = None


Claims = dict[str, Claim]
"""The leases and shards that one version of the file reports as held, by name."""


class ShardSource(Protocol):
    """A set of shards, as the file needs it."""

    name: str

    @property
    def views(self) -> Sequence[View]:
        """The view of each shard that this process has ever owned."""

    def document(self) -> dict[str, Any]:
        """Return the answer to ``GET /v1/shards/NAME``."""


class _Change(NamedTuple):
    """A pending update to ``leader.json``.

    Attributes:
        content: The new file content. If None, the file is removed.
        allowed: For each lease, the term in which the file may report leadership, as returned by ``_allowed_term``.
    """

    content: bytes | None
    claims: Claims
    allowed: dict[str, int | None]


class _Content(msgspec.Struct):
    leases: dict[str, Claim]


class LeaderFile:
    """Writes ``leader.json``. If ``path`` is None, no file is written.

    Args:
        worker: The background thread that performs the writes. If None, writes are synchronous.
    """

    def __init__(
        self,
        path: Path | None,
        views: Sequence[View],
        clock: Clock,
        worker: Worker | None = None,
        *,
        sets: Sequence[ShardSource] = (),
    ) -> None:
        self._path = path
        self._views = views
        self._sets = sets
        self._clock = clock
        self._worker = worker
        self._boot_id = boot_id()
        self._is_failing = False
        self._lock = threading.Lock()
        """Protects ``_next`` and ``_claims``. The lock is never held during a system call."""
        self._next: _Change | None = None
        self._claims = [] if path is None else [_read_claims(path)]
        """The leadership claims in the file on disk, and in any write in progress."""

    def reports(self, view: View) -> bool:
        """Return whether ``leader.json``, or a pending write to it, reports this sidecar as the leader."""
        return any(view.name in claims for claims in self._possible_claims())

    def deadline_ms(self, view: View) -> float:
        """Return the lease's latest deadline in ``leader.json`` or in a pending write, or 0 if there is none."""
        claims = [version[view.name] for version in self._possible_claims() if view.name in version]
        return max((claim.valid_until_boottime_ms or math.inf for claim in claims), default=0.0)

    def write(self) -> None:
        """Write the current state to ``leader.json``. Consecutive failures are logged only once."""
        if self._path is None:
            return
        is_starting = any(view.state == "starting" for view in self._views)
        allowed = {view.name: _allowed_term(view) for view in self._views}
        allowed |= {view.name: _allowed_term(view) for one in self._sets for view in one.views}
        if is_starting and not _is_wrong(self._possible_claims(), allowed):
            return
        leases = {view.name.partition("/")[2]: self._describe(view) for view in self._views}
        content = {**next(iter(leases.values()), {}), "leases": leases}
        claims = {one["lease"]: msgspec.convert(one, Claim) for one in leases.values() if one["is_leader"]}
        for source in self._sets:
            document, owned = self._describe_set(source)
            content.setdefault("shards", {})[source.name.partition("/")[2]] = document
            claims |= owned
        self._submit(_Change(msgspec.json.encode(content) + b"\n", claims, allowed))

    def retry(self) -> None:
        """Write ``leader.json`` again if the previous write failed."""
        if self._is_failing:
            self.write()

    def remove(self) -> None:
        """Remove ``leader.json`` when the sidecar stops updating it."""
        if self._path is not None:
            self._submit(_Change(None, {}, {}))

    def _possible_claims(self) -> list[Claims]:
        with self._lock:
            return self._claims + ([] if self._next is None else [self._next.claims])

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
            self._claims = [*before, change.claims]
        if change.content is None:
            after = [] if self._unlink(self._path) else before
        else:
            try:
                write_atomically(self._path, change.content, 0o644)
            except OSError as error:
                if not self._is_failing:
                    log.warning("--file %s cannot be written: %s", self._path, error)
                is_useless = not any(before) or _is_wrong(before, change.allowed)
                after = [] if is_useless and self._unlink(self._path) else before
                self._is_failing = True
            else:
                after = [change.claims]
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
        # Read the clock before computing the remaining validity, so that the deadline is never too late.
        boot_ms = self._clock().boot_ms
        document: dict[str, Any] = msgspec.to_builtins(view.document())
        remaining_ms = document["remaining_ms"]
        until_ms = None if remaining_ms is None or not document["is_leader"] else int(boot_ms + remaining_ms)
        return {**document, "valid_until_boottime_ms": until_ms, "boot_id": self._boot_id}

    def _describe_set(self, source: ShardSource) -> tuple[dict[str, Any], Claims]:
        boot_ms = self._clock().boot_ms
        document = source.document()
        claims = {}
        for one in document["mine"]:
            until_ms = one["valid_until_boottime_ms"] = int(boot_ms + one["remaining_ms"])
            name = shard_name(source.name, one["shard"])
            claims[name] = Claim(name, is_leader=True, term=one["term"], valid_until_boottime_ms=until_ms)
        return {**document, "boot_id": self._boot_id}, claims


def _allowed_term(view: View) -> int | None:
    """Return the term in which ``leader.json`` may report this sidecar as the leader.

    Return 0 if the sidecar is not the leader. Return None while the lease is being resumed, when any term is allowed.
    """
    if view.state == "starting":
        return None
    return view.term if view.is_leader() else 0


def _is_wrong(versions: list[Claims], allowed: dict[str, int | None]) -> bool:
    """Return whether any of the ``leader.json`` entries reports a term in which this sidecar no longer leads."""
    return any(allowed.get(claim.lease) not in (None, claim.term) for claims in versions for claim in claims.values())


def _read_claims(path: Path) -> Claims:
    """Read the leases in the previous process's file. Its shards do not matter, because nobody releases them."""
    try:
        if not path.is_file():
            return {}
        with path.open("rb") as file:
            content = msgspec.json.decode(file.read(FILE_BYTES_MAX), type=_Content)
    except OSError, ValueError, RecursionError:
        return {}
    return {claim.lease: claim for claim in content.leases.values() if claim.is_leader}
