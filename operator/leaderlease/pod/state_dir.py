"""Saves each lease's nonce and expiry time on disk, so that a restarted sidecar can resume the lease.

- A record is written before leadership is announced, and is marked as released before the loss of leadership is
  announced. A lease is therefore never resumed after it was reported as lost (H18).
- A nonce is reused only if the pod, kernel boot and directory are unchanged, and both clocks show that the lease is
  still valid. Otherwise a new nonce is generated, because the holder may still be running elsewhere (H18, H31).
- Only one process at a time can use a directory, so two processes never share a nonce (H19).
- If a record is marked as released, the next process releases the lease once the application has stopped its work, and
  keeps the record until a majority has responded. It also releases a permanent lock that was held before this machine
  rebooted.
- While leases are held, a background thread writes the records to a disk. The sidecar waits only briefly for a write,
  because the application must learn immediately that a term is over. On a slow disk, an announcement may therefore
  precede its record. A release is never sent before its record has been marked as released.

If a renewal is not recorded, the record merely expires earlier than the lease.
"""

import contextlib
import fcntl
import logging
import math
import os
import time
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.base.atomic_write import write_atomically
from leaderlease.base.background.worker import Job, Worker
from leaderlease.base.log_fields import about
from leaderlease.client.core.clock import Clock, Instant
from leaderlease.errors import ConfigError
from leaderlease.paxos.lease import NONCE_HEX

BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
MACHINE_ID: Final = Path("/etc/machine-id")
SYSTEMD: Final = Path("/run/systemd/system")
"""A directory that exists only when the machine is running systemd.

Without it, ``MACHINE_ID`` is not trusted, because in a container the ID may come from the image.
"""
SINCE: Final = "since"
"""Name of the file that records when a sidecar first started with this state directory."""
DISK_TIMEOUT_S: Final = 1.0
"""How long to wait for disk writes before an exit or a release.

After this timeout, the lease is left to expire. The release request is still sent once the writes finish.
"""
RECORD_BYTES_MAX: Final = 4_096
FOREVER_MS: Final = 1e15
"""A stand-in for infinity, used as the expiry of a permanent lock."""

log = logging.getLogger("leaderlease.sidecar.identity")  # users filter logs by this name


class SavedLease(msgspec.Struct, frozen=True):
    """The saved state of a lease, which the next sidecar process uses to resume or release the lease.

    Attributes:
        until_boot_ms: When the lease's validity expires, according to CLOCK_BOOTTIME.
        until_raw_ms: When the validity expires according to CLOCK_MONOTONIC_RAW. The earlier expiry applies.
        boot_id: The kernel boot ID at the time of these clock readings.
        machine: The pod or machine that wrote the record, or an empty string if unknown.
        place: The device and inode numbers of the directory's lock file. Empty if an older version wrote the record.
        is_released: Whether the sidecar has stopped reporting leadership for this nonce.
        work_s: If ``is_released`` is set, how long the application may continue working.
        kind: ``permanent``, ``delayed`` (the lease may have a lock delay) or ``timed``. Empty if an older version wrote
            the record.
        is_listening: Whether the application's port was open.
        is_locked: Whether the application held the file lock.
        horizon_ms: How far past the sidecar's exit a deadline reported to the application can extend. None if the
            lease's validity is the only limit.
        claimant: In the record of a Lease endpoint, the client's ``holderIdentity``.
        asked_s: In the record of a Lease endpoint, the client's ``leaseDurationSeconds``.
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
    claimant: str = ""
    asked_s: int = 0

    @property
    def is_permanent(self) -> bool:
        """Whether the record is, or may be, for a permanent lock."""
        if self.kind:
            return self.kind == "permanent"
        return self.until_boot_ms >= FOREVER_MS or self.work_s > 0

    def remaining_ms(self, now: Instant) -> float:
        """Return the time left to resume the lease. The result is zero or negative once the record has expired."""
        return min(self.until_boot_ms - now.boot_ms, self.until_raw_ms - now.raw_ms)


def boot_id() -> str:
    """Return the kernel's boot ID, or an empty string if the platform does not provide one."""
    try:
        return BOOT_ID.read_text().strip()
    except OSError:
        return ""


def machine_of(pod_uid: str) -> str:
    """Return a machine identifier that is stable across reboots, or an empty string if none is available.

    In Kubernetes the pod UID is used, because a pod never moves to another machine.
    """
    if pod_uid or not SYSTEMD.is_dir():
        return pod_uid
    try:
        return MACHINE_ID.read_text().strip()
    except OSError:
        return ""


class StateDir:
    """The directory in which a sidecar saves one record per lease. If ``path`` is None, nothing is saved.

    Args:
        pod_uid: The UID of this process's pod, or an empty string outside Kubernetes.

    Attributes:
        worker: The background thread that writes the records. If None, as during startup, writes are
            synchronous.

    Raises:
        ConfigError: The directory is inaccessible or is in use by another process.
    """

    def __init__(self, path: Path | None, clock: Clock, pod_uid: str = "") -> None:
        self._path = path
        self._clock = clock
        self._boot_id = boot_id()
        self._machine = machine_of(pod_uid)
        self._place = ""
        self._records: dict[str, SavedLease] = {}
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
                f"--state-dir {path} is in use by another sidecar; give each sidecar its own directory"
            ) from None
        except OSError as error:
            raise ConfigError(f"--state-dir {path}: {error.strerror}") from error

    def since(self) -> float:
        """Return the Unix time at which a sidecar first started with this directory, which indicates the pod's age.

        The value is used only to order candidates for leases that prefer the newest ReplicaSet.
        """
        now_s = time.time()
        if self._path is None:
            return now_s
        path = self._path / SINCE
        try:
            return float(path.read_text()[:32])
        except OSError, ValueError:
            with contextlib.suppress(OSError):
                write_atomically(path, b"%.3f" % now_s, 0o600)
            return now_s

    def load(self, lease: str, identity: str) -> SavedLease | None:
        """Load the saved record for a lease. Return None if the record is missing or no longer valid."""
        if self._path is None or not self._boot_id:
            return None
        try:
            with self._file(lease).open("rb") as file:
                record = msgspec.json.decode(file.read(RECORD_BYTES_MAX), type=SavedLease)
        except FileNotFoundError:
            return None
        except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
            log.warning(
                "%s: could not read the state saved by the previous process: %s", lease, error, extra=about(lease)
            )
            self.erase(lease)
            return None
        is_sound = len(record.nonce) == NONCE_HEX and set(record.nonce) <= set("0123456789abcdef")
        if is_sound and (record.lease, record.identity) == (lease, identity):
            self._records[lease] = record
            if (record.is_released and record.work_s == 0) or self._may_continue(record):
                return record
            if record.is_permanent and self._has_died(record):
                self.mark_released(lease, 0.0)
                return self._records.get(lease)
            if record.is_permanent:
                log.warning(
                    "%s: ignoring the saved state of term %d, because it is from another machine, which may still "
                    "hold the lock",
                    lease,
                    record.term,
                    extra=about(lease, term=record.term, holder=record.identity),
                )
        self.erase(lease)
        return None

    def _may_continue(self, record: SavedLease) -> bool:
        """Return whether this process may resume or release the lease in a saved record.

        The record must come from the same pod, kernel boot and directory. It must also be unexpired or awaiting
        release.
        """
        is_here = (record.machine, record.place, record.boot_id) == (self._machine, self._place, self._boot_id)
        if not record.place:
            # Earlier versions recorded no directory, and resumed a permanent lock after a reboot.
            is_here = record.boot_id == self._boot_id or record.until_boot_ms >= FOREVER_MS
        return is_here and (record.is_released or record.remaining_ms(self._clock()) > 0)

    def _has_died(self, record: SavedLease) -> bool:
        """Return whether the record was written on this machine before a reboot, so its writer cannot be running."""
        # Compare only the inode, because a reboot may change the device number.
        is_this = bool(record.machine) and record.machine == self._machine
        inode, own = (place.partition(":")[2] for place in (record.place, self._place))
        return is_this and inode == own and record.boot_id != self._boot_id

    def new_record(
        self, lease: str, identity: str, *, nonce: str, term: int, remaining_ms: float, now: Instant
    ) -> SavedLease:
        """Return the record of a lease that remains valid for ``remaining_ms``.

        Args:
            now: A clock reading taken before ``remaining_ms`` was computed, so that a delay between the two can only
                make the record expire earlier.
        """
        left_ms = min(remaining_ms, FOREVER_MS)
        return SavedLease(
            lease=lease,
            identity=identity,
            nonce=nonce,
            term=term,
            until_boot_ms=now.boot_ms + left_ms,
            until_raw_ms=now.raw_ms + left_ms,
            boot_id=self._boot_id,
            machine=self._machine,
            place=self._place,
        )

    def extend_horizon(self, lease: str, horizon_ms: float) -> None:
        """Increase the ``horizon_ms`` field in a lease's saved record, if it is lower than the given value.

        The field limits how far past the sidecar's exit a reported lease deadline can extend. Call this method
        before reporting any deadline to the application, because later writes may be delayed.
        """
        record = self._records.get(lease)
        if record is not None and record.horizon_ms is not None and record.horizon_ms < horizon_ms:
            self.save(msgspec.structs.replace(record, horizon_ms=None if math.isinf(horizon_ms) else horizon_ms))

    def mark_released(self, lease: str, work_s: float) -> None:
        """Mark the lease's record so that the next sidecar process releases the lease after ``work_s`` seconds.

        If ``work_s`` is infinite, the lease is released only once the application is known to have stopped its work.
        """
        if (record := self._records.get(lease)) is None:
            return
        # A released record has no validity left, so that nothing resumes it.
        marked = msgspec.structs.replace(
            record, until_boot_ms=0.0, until_raw_ms=0.0, is_released=True, work_s=min(work_s, FOREVER_MS / 1000)
        )
        if marked != record:
            self.save(marked)

    def save(self, record: SavedLease) -> None:
        """Replace the record of a lease."""
        if self._path is None:
            return
        self._records[record.lease] = record
        self._change(record.lease, lambda: self._replace(record))

    def _change(self, lease: str, job: Job) -> None:
        if self.worker is None:
            job()
        else:
            self.worker.submit(job, self._file(lease))

    def _replace(self, record: SavedLease) -> None:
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
                    extra=about(record.lease, term=record.term, holder=record.identity),
                )
            self._failing.add(record.lease)
            self._unlink(record.lease)

    def erase(self, lease: str, nonce: str = "") -> None:
        """Remove the saved record for a lease. If ``nonce`` is given, remove the record only if its nonce matches."""
        record = self._records.get(lease)
        if self._path is None or (nonce and (record is None or record.nonce != nonce)):
            return
        self._records.pop(lease, None)
        self._change(lease, lambda: self._unlink(lease))

    def _unlink(self, lease: str) -> None:
        try:
            self._file(lease).unlink(missing_ok=True)
        except OSError as error:
            log.warning("%s: could not remove the saved state from --state-dir: %s", lease, error, extra=about(lease))

    async def is_written(self, timeout_s: float = math.inf) -> bool:
        """Wait until all pending changes are written. Return False on timeout."""
        return self.worker is None or await self.worker.catch_up(timeout_s)

    def close(self) -> None:
        """Unlock the state directory, unless a write is still in progress."""
        if self.worker is not None and self.worker.backlog:
            return
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1

    def _file(self, lease: str) -> Path:
        assert self._path is not None
        return self._path / f"{lease.replace('/', '_')}.nonce"
