"""Reads and writes the metadata files that are stored next to a node's database.

The files hold each ``ClusterHistory``, and the registers preserved through a disaster recovery. They are not rows of
the database, because they must stay when it is moved aside, and a crash could interrupt a copy. Earlier releases ignore
them. Each write is atomic, and is durable when the function returns.
"""

import asyncio
import os
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.base.background.worker import Worker
from leaderlease.errors import CorruptRecord, DiskFailed, StorageError
from leaderlease.node.lifecycle.carried import Carried
from leaderlease.node.lifecycle.evidence import is_era_of
from leaderlease.node.lifecycle.facts import ClusterHistory
from leaderlease.node.storage.backups import BEFORE_ERA, SET_ASIDE
from leaderlease.node.storage.directory import explain
from leaderlease.node.storage.in_use_marker import sync_directory
from leaderlease.node.storage.inspect import inspect
from leaderlease.wire.standing import NO_ERA

MARKS: Final = "marks.json"
"""Name of the file that stores a ``ClusterHistory`` record for each ``--cluster`` value."""
OWN_COPY: Final = "carried.msgpack"
"""Name of the file with the registers that this node preserved from its own previous database (F9)."""
MERGED_COPY: Final = "founded.msgpack"
"""Name of the file with the merged registers from all founding members, which slower founding members fetch."""


def read_history(data: Path, origin: str) -> ClusterHistory:
    """Read a cluster's ``ClusterHistory`` record from the data directory.

    If there is no record, as in a directory written by an earlier release, derive the highest known era (cluster
    generation) from the databases that were moved aside.

    Raises:
        StorageError: The metadata file cannot be read.
    """
    found = _read_marks(data).get(origin)
    return found if found is not None else ClusterHistory(mark=_era_set_aside(data, origin))


def highest_mark(data: Path) -> int:
    """Return the highest era (cluster generation) recorded in a data directory for any cluster.

    The current database is not consulted, and the directory is not modified.

    Raises:
        StorageError: The metadata file cannot be read.
    """
    return max([_era_set_aside(data, None), *(history.mark for history in _read_marks(data).values())])


def write_history(data: Path, origin: str, history: ClusterHistory) -> None:
    """Durably write a cluster's history, without lowering the highest era already stored.

    Raises:
        StorageError: The file cannot be read or written.
    """
    marks = _read_marks(data)
    # A node without --cluster learns its cluster when it joins, and has not read that mark.
    marks[origin] = msgspec.structs.replace(history, mark=max(history.mark, marks.get(origin, history).mark))
    _replace(data / MARKS, msgspec.json.encode(marks) + b"\n")


class HistoryWriter:
    """Calls ``write_history`` in a ``Worker``, so that a stalled disk delays no renewal of a voting node.

    A new record replaces any record for the same cluster that is still waiting to be written.
    """

    def __init__(self, data: Path, on_failure: Callable[[StorageError], None]) -> None:
        self._data = data
        self._on_failure = on_failure
        self._worker = Worker("files", linger_s=0.0)
        self._waiting: dict[str, ClusterHistory] = {}
        self._task: asyncio.Task[None] | None = None
        self._failure: StorageError | None = None

    def write(self, origin: str, history: ClusterHistory) -> None:
        """Start writing a cluster's metadata to disk in the background, without blocking."""
        self._waiting[origin] = history
        if self._failure is None and (self._task is None or self._task.done()):
            self._task = asyncio.get_running_loop().create_task(self._run())

    async def finish(self, timeout_s: float) -> None:
        """Wait until all pending writes are durable.

        Raises:
            StorageError: A write failed or did not complete within ``timeout_s``.
        """
        if self._task is not None:
            _, pending = await asyncio.wait({self._task}, timeout=timeout_s)
            if pending:
                self._task.cancel()
                self._failure = DiskFailed(
                    f"{self._data / MARKS}: the write did not finish within {timeout_s:g} s. Restart the node"
                )
            self._task = None
        if self._failure is not None:
            raise self._failure

    async def _run(self) -> None:
        try:
            while self._waiting:
                await self._worker.call(partial(write_history, self._data, *self._waiting.popitem()))
        except StorageError as error:
            self._fail(error)
        except OSError as error:
            text = f"could not start the write: {error.strerror}. Raise the limit of process IDs, and restart the node"
            self._fail(DiskFailed(f"{self._data / MARKS}: {text}"))

    def _fail(self, error: StorageError) -> None:
        self._failure = error
        self._on_failure(error)


def check_marks(data: Path) -> None:
    """Raise ``CorruptRecord`` if ``marks.json`` is corrupt."""
    _read_marks(data)


def replace_marks(data: Path, origin: str, history: ClusterHistory) -> None:
    """Overwrite a corrupt ``marks.json`` with the given ``ClusterHistory`` record."""
    _replace(data / MARKS, msgspec.json.encode({origin: history}) + b"\n")


def read_copy(data: Path, name: str, origin: str) -> tuple[Carried, ...]:
    """Read the registers saved for a disaster recovery from the ``OWN_COPY`` or ``MERGED_COPY`` file.

    Return an empty tuple if the file is missing or belongs to another cluster.
    """
    decoder = msgspec.msgpack.Decoder(tuple[str, tuple[Carried, ...]])
    whose, carried = _read(data / name, decoder) or ("", ())
    return carried if whose == origin else ()


def write_copy(data: Path, name: str, origin: str, carried: Iterable[Carried]) -> None:
    """Durably write the registers saved for a disaster recovery to the ``OWN_COPY`` or ``MERGED_COPY`` file."""
    _replace(data / name, msgspec.msgpack.encode((origin, tuple(carried))))


def remove_copy(data: Path, name: str) -> None:
    """Durably delete the ``OWN_COPY`` or ``MERGED_COPY`` file, if it exists."""
    try:
        if (data / name).exists():
            (data / name).unlink()
            sync_directory(data)
    except OSError as error:
        raise explain(data, error) from error


def _read_marks(data: Path) -> dict[str, ClusterHistory]:
    return _read(data / MARKS, msgspec.json.Decoder(dict[str, ClusterHistory])) or {}


def _era_set_aside(data: Path, origin: str | None) -> int:
    eras = [NO_ERA]
    for folder in (*data.glob(SET_ASIDE), *data.glob(f"{BEFORE_ERA}*")):
        try:
            configuration = inspect(folder).configuration
        except StorageError:
            continue  # it was set aside because it is damaged
        if configuration is not None and (origin is None or is_era_of(origin, configuration)):
            eras.append(configuration.era)
    return max(eras)


def _read[T](path: Path, decoder: msgspec.json.Decoder[T] | msgspec.msgpack.Decoder[T]) -> T | None:
    try:
        return decoder.decode(path.read_bytes())
    except FileNotFoundError:
        return None
    except OSError as error:
        raise explain(path.parent, error) from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise CorruptRecord(
            f"{path}: the file is damaged: {error}. Remove it while the other members are running, and restart this "
            "node"
        ) from error


def _replace(path: Path, content: bytes) -> None:
    scratch = path.with_name(f"{path.name}.new")
    try:
        with os.fdopen(os.open(scratch, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        scratch.rename(path)
        sync_directory(path.parent)
    except OSError as error:
        raise explain(path.parent, error) from error
