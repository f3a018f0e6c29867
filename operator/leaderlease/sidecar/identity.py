"""The identity of a sidecar over its restarts: the nonce of its lease, stored with the end of its validity.

Rule 1: a record is written before the lease is announced, and marked as released before its end is announced. So a
        nonce continues only if it was never reported as lost (H18).
Rule 2: a nonce continues only in the pod, boot and directory that wrote it, and only during its validity, by both
        clocks. Otherwise a new one is drawn, because the holder may be alive elsewhere (H18, H31).
Rule 3: one process at a time uses a directory, so no two share a nonce (H19).
Rule 4: the next process releases marked nonces when their work has ended, and keeps their records until a majority has
        answered. It also releases a permanent lock whose holder ended with an earlier boot of this machine.
Rule 5: while leases are held, a thread writes the records. Rule 1 then holds unless the disk is too slow for a brief
        wait, because the application must learn of an end at once. A release always waits for its mark.

A renewal that was not recorded only makes the record end earlier than the lease.
"""

import contextlib
import errno
import fcntl
import logging
import math
import os
import time
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.background.worker import Job, Worker
from leaderlease.client.core.clock import Clock, Instant
from leaderlease.errors import ConfigError
from leaderlease.paxos.lease import NONCE_HEX
from leaderlease.sidecar.lease.events import TermInherited
from leaderlease.sidecar.lease.state import Application, Term

BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
MACHINE_ID: Final = Path("/etc/machine-id")
SYSTEMD: Final = Path("/run/systemd/system")
"""Exists where systemd runs the machine; in a container ``MACHINE_ID`` may be that of the image."""
SINCE: Final = "since"
"""The file that says when the first process of this directory began."""
RECORD_BYTES_MAX: Final = 4_096
FOREVER_MS: Final = 1e15
"""Stands for the end of a permanent lock."""

log = logging.getLogger(__name__)


class Record(msgspec.Struct, frozen=True):
    """A stored nonce, which may continue or must be released.

    Attributes:
        until_boot_ms: Reading of CLOCK_BOOTTIME at which its validity ends.
        until_raw_ms: Reading of CLOCK_MONOTONIC_RAW at which it ends; the earlier end counts.
        boot_id: The boot of the kernel that these clocks belong to.
        machine: The pod or machine that wrote it; empty if unknown.
        place: Device and inode of the directory's lock file; empty in records of earlier versions.
        is_released: The sidecar no longer reports this nonce as the leader.
        work_s: After a release, how long its work may still continue.
        kind: ``permanent``, ``delayed`` (it may have a lock delay) or ``timed``; empty in records of earlier versions.
        is_listening: The application's port was open.
        is_locked: The application held the file lock.
        horizon_ms: For how long the published deadlines can outlast the process; None if only the validity limits them.
    """

    lease: str
    identity: str
    nonce: str
    term: int
    until_boot_ms: float
    until_raw_ms: float
    boot_id: str
    machine: str = ""
    place: str = ""
    is_released: bool = False
    work_s: float = 0.0
    kind: str = ""
    is_listening: bool = False
    is_locked: bool = False
    horizon_ms: float | None = None

    @property
    def is_permanent(self) -> bool:
        """Whether the term is, or may be, that of a permanent lock."""
        if self.kind:
            return self.kind == "permanent"
        return self.until_boot_ms >= FOREVER_MS or self.work_s > 0

    def inherited(self) -> TermInherited:
        """Return the event with which the next process begins."""
        work_ms: float | None = None
        if self.is_released:
            # The marks of earlier versions hold the grace period, not the published deadline.
            is_timed = bool(self.kind) and self.work_s * 1000 < FOREVER_MS
            work_ms = self.work_s * 1000 if is_timed or self.work_s == 0 else math.inf
        term = Term(
            nonce=self.nonce, number=self.term, is_permanent=self.is_permanent, has_lock_delay=self.kind != "timed"
        )
        return TermInherited(
            term=term,
            work_ms=work_ms,
            horizon_ms=math.inf if self.horizon_ms is None else self.horizon_ms,
            identity=self.identity,
            is_listening=self.is_listening,
            is_locked=self.is_locked,
        )

    def remaining_ms(self, now: Instant) -> float:
        """Return the time left in which the nonce may be resumed; 0 or less once it has expired."""
        return min(self.until_boot_ms - now.boot_ms, self.until_raw_ms - now.raw_ms)


def boot_id() -> str:
    """Return the identity of this boot of the kernel; empty if the platform does not provide it."""
    try:
        return BOOT_ID.read_text().strip()
    except OSError:
        return ""


def machine_of(pod_uid: str) -> str:
    """Return the identity of this machine, which is the same after a reboot. A pod never leaves its machine."""
    if pod_uid or not SYSTEMD.is_dir():
        return pod_uid
    try:
        return MACHINE_ID.read_text().strip()
    except OSError:
        return ""


class StateDir:
    """Records of all leases of one sidecar; with no path, nothing is kept.

    Args:
        pod_uid: UID of the pod that this process runs in; empty outside Kubernetes.

    Attributes:
        worker: Writes the records (rule 5); None: the caller does, as at the start.

    Raises:
        ConfigError: The directory cannot be used, or another process uses it.
    """

    def __init__(self, path: Path | None, clock: Clock, pod_uid: str = "") -> None:
        self._path = path
        self._clock = clock
        self._boot_id = boot_id()
        self._machine = machine_of(pod_uid)
        self._place = ""
        self._records: dict[str, Record] = {}
        self._failing: set[str] = set()
        self._lock = -1
        self.worker: Worker | None = None
        if path is None:
            return
        try:
            path.mkdir(parents=True, exist_ok=True)
            self._lock = os.open(path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            status = os.fstat(self._lock)
            self._place = f"{status.st_dev}:{status.st_ino}"
        except BlockingIOError:
            raise ConfigError(
                f"--state-dir {path}: in use by another sidecar; give each sidecar its own directory"
            ) from None
        except OSError as error:
            raise ConfigError(f"--state-dir {path}: {error.strerror}") from error

    def since(self) -> float:
        """Return when the first process with this directory began, by the wall clock in seconds: the pod's age.

        It only orders candidates by age, for leases that prefer the newest.
        """
        now_s = time.time()
        if self._path is None:
            return now_s
        path = self._path / SINCE
        try:
            return float(path.read_text()[:32])
        except (OSError, ValueError):
            with contextlib.suppress(OSError):
                write_atomically(path, b"%.3f" % now_s, 0o600)
            return now_s

    def load(self, lease: str, identity: str) -> Record | None:
        """Return the nonce to continue or to release; None if there is none, or it is no longer valid (rule 2)."""
        if self._path is None or not self._boot_id:
            return None
        try:
            with self._file(lease).open("rb") as file:
                record = msgspec.json.decode(file.read(RECORD_BYTES_MAX), type=Record)
        except FileNotFoundError:
            return None
        except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
            log.warning("%s: the record of the previous process cannot be read: %s", lease, error)
            self.erase(lease)
            return None
        is_sound = len(record.nonce) == NONCE_HEX and set(record.nonce) <= set("0123456789abcdef")
        if is_sound and (record.lease, record.identity) == (lease, identity):
            self._records[lease] = record
            if (record.is_released and record.work_s == 0) or self._may_continue(record):
                return record
            if record.is_permanent and self._has_died(record):
                self.mark(lease, 0.0)
                return self._records.get(lease)
            if record.is_permanent:
                log.warning(
                    "%s: the record of term %d is from another machine, where it may still be held", lease, record.term
                )
        self.erase(lease)
        return None

    def _may_continue(self, record: Record) -> bool:
        """Return whether this pod, boot and directory wrote the record, and its work may still continue."""
        is_here = (record.machine, record.place, record.boot_id) == (self._machine, self._place, self._boot_id)
        if not record.place:
            # Earlier versions recorded no directory, and resumed a permanent lock after a reboot.
            is_here = record.boot_id == self._boot_id or record.until_boot_ms >= FOREVER_MS
        return is_here and (record.is_released or record.remaining_ms(self._clock()) > 0)

    def _has_died(self, record: Record) -> bool:
        """Return whether the record's process ended with an earlier boot of this machine."""
        # Compare only the inode, because a reboot may change the device number.
        is_this = bool(record.machine) and record.machine == self._machine
        inode, own = (place.partition(":")[2] for place in (record.place, self._place))
        return is_this and inode == own and record.boot_id != self._boot_id

    def save(
        self,
        lease: str,
        identity: str,
        *,
        term: Term,
        application: Application,
        remaining_ms: float,
        horizon_ms: float,
        now: Instant,
    ) -> None:
        """Write the record of a lease that is valid for ``remaining_ms`` (rule 1).

        Args:
            now: Read before ``remaining_ms`` was computed: a pause in between makes the record end sooner, not later.
        """
        left_ms = min(remaining_ms, FOREVER_MS)
        record = Record(
            lease=lease,
            identity=identity,
            nonce=term.nonce,
            term=term.number,
            until_boot_ms=now.boot_ms + left_ms,
            until_raw_ms=now.raw_ms + left_ms,
            boot_id=self._boot_id,
            machine=self._machine,
            place=self._place,
            kind="permanent" if term.is_permanent else "delayed" if term.has_lock_delay else "timed",
            is_listening=application.is_listening,
            is_locked=application.is_locked,
            horizon_ms=None if math.isinf(horizon_ms) else horizon_ms,
        )
        self._write(record)

    def extend_horizon(self, lease: str, horizon_ms: float) -> None:
        """Record the limit of this process before it publishes a deadline, because its next write may be late."""
        record = self._records.get(lease)
        if record is not None and record.horizon_ms is not None and record.horizon_ms < horizon_ms:
            self._write(msgspec.structs.replace(record, horizon_ms=None if math.isinf(horizon_ms) else horizon_ms))

    def mark(self, lease: str, work_s: float) -> None:
        """Mark the record for release, once its work has had ``work_s`` seconds to stop; infinity: with proof."""
        if (record := self._records.get(lease)) is None:
            return
        # Earlier versions ignore the mark, so also end the validity.
        marked = msgspec.structs.replace(
            record, until_boot_ms=0.0, until_raw_ms=0.0, is_released=True, work_s=min(work_s, FOREVER_MS / 1000)
        )
        if marked != record:
            self._write(marked)

    def _write(self, record: Record) -> None:
        if self._path is None:
            return
        self._records[record.lease] = record
        self._change(record.lease, lambda: self._replace(record))

    def _change(self, lease: str, job: Job) -> None:
        if self.worker is None:
            job()
        else:
            self.worker.submit(job, lease)

    def _replace(self, record: Record) -> None:
        try:
            write_atomically(self._file(record.lease), msgspec.json.encode(record), 0o600)
            self._failing.discard(record.lease)
        except OSError as error:
            # Log only once, because every renewal retries the write.
            if record.lease not in self._failing:
                log.warning(
                    "%s: the identity cannot be saved, so a restart of this sidecar will lose the lease: %s",
                    record.lease,
                    error,
                )
            self._failing.add(record.lease)
            self._unlink(record.lease)

    def erase(self, lease: str, nonce: str = "") -> None:
        """Remove the record of a lease; with ``nonce``, only if the record has that nonce."""
        record = self._records.get(lease)
        if self._path is None or (nonce and (record is None or record.nonce != nonce)):
            return
        self._records.pop(lease, None)
        self._change(lease, lambda: self._unlink(lease))

    def _unlink(self, lease: str) -> None:
        try:
            self._file(lease).unlink(missing_ok=True)
        except OSError as error:
            log.warning("%s: the record of its nonce cannot be removed: %s", lease, error)

    async def is_written(self, timeout_s: float = math.inf) -> bool:
        """Wait until the disk has the changes so far, and return whether it had them in time."""
        return self.worker is None or await self.worker.catch_up(timeout_s)

    def close(self) -> None:
        """Let another process use the directory, unless a write is still under way (rule 3)."""
        if self.worker is not None and self.worker.backlog:
            return
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1

    def _file(self, lease: str) -> Path:
        assert self._path is not None
        return self._path / f"{lease.replace('/', '_')}.nonce"


def write_atomically(path: Path, content: bytes, mode: int) -> None:
    """Replace a file in one step: a reader sees the old content or the new one. It need not survive a power loss."""
    temporary = path.with_name(f".{path.name}.tmp")
    handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
    try:
        # Override the umask: other users must be able to read some of these files.
        os.fchmod(handle, mode)
        if os.write(handle, content) < len(content):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    finally:
        os.close(handle)
    temporary.replace(path)
