"""The files beside the database, which stay when the data is set aside: the marks, and the carried registers.

Each is replaced in one step, and is durable when its function returns. Earlier releases ignore them.
"""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from leaderlease.errors import CorruptRecord, StorageError
from leaderlease.node.lifecycle.carried import Carried
from leaderlease.node.lifecycle.evidence import is_era_of
from leaderlease.node.lifecycle.facts import Memory
from leaderlease.storage.aside import BEFORE_ERA, SET_ASIDE
from leaderlease.storage.directory import explain
from leaderlease.storage.inspect import inspect
from leaderlease.storage.opening import sync_directory
from leaderlease.wire.standing import NO_ERA

MARKS: Final = "marks.json"
"""The ``Memory`` for each ``--cluster``."""
OWN_COPY: Final = "carried.msgpack"
"""What this founder keeps of the data that it has set aside (F9)."""
MERGED_COPY: Final = "founded.msgpack"
"""What all founders have kept, for a founder that comes later than this one."""

T = TypeVar("T")


def read_memory(data: Path, origin: str) -> Memory:
    """Return what a directory knows of a cluster. One of an earlier release has only the data that was set aside.

    Raises:
        StorageError: The file cannot be read.
    """
    found = _read_marks(data).get(origin)
    return found if found is not None else Memory(mark=_era_set_aside(data, origin))


def highest_mark(data: Path) -> int:
    """Return the highest mark of any cluster in a directory, without its present data. It writes nothing.

    Raises:
        StorageError: The file cannot be read.
    """
    return max([_era_set_aside(data, None), *(memory.mark for memory in _read_marks(data).values())])


def write_memory(data: Path, origin: str, memory: Memory) -> None:
    """Make the memory of one cluster durable.

    Raises:
        StorageError: The disk fails.
    """
    marks = _read_marks(data)
    # A node without --cluster learns its cluster when it joins, and has not read that mark.
    marks[origin] = msgspec.structs.replace(memory, mark=max(memory.mark, marks.get(origin, memory).mark))
    _replace(data / MARKS, msgspec.json.encode(marks) + b"\n")


def check_marks(data: Path) -> None:
    """Raise ``CorruptRecord`` if the file of the marks is damaged."""
    _read_marks(data)


def replace_marks(data: Path, origin: str, memory: Memory) -> None:
    """Replace a damaged file of marks with what the node has heard since."""
    _replace(data / MARKS, msgspec.json.encode({origin: memory}) + b"\n")


def read_copy(data: Path, name: str, origin: str) -> tuple[Carried, ...]:
    """Return the registers in ``OWN_COPY`` or ``MERGED_COPY``; none if the file is missing or of another cluster."""
    decoder = msgspec.msgpack.Decoder(tuple[str, tuple[Carried, ...]])
    whose, carried = _read(data / name, decoder) or ("", ())
    return carried if whose == origin else ()


def write_copy(data: Path, name: str, origin: str, carried: Iterable[Carried]) -> None:
    """Make ``OWN_COPY`` or ``MERGED_COPY`` durable."""
    _replace(data / name, msgspec.msgpack.encode((origin, tuple(carried))))


def remove_copy(data: Path, name: str) -> None:
    """Remove a copy that is out of date."""
    try:
        if (data / name).exists():
            (data / name).unlink()
            sync_directory(data)
    except OSError as error:
        raise explain(data, error) from error


def _read_marks(data: Path) -> dict[str, Memory]:
    return _read(data / MARKS, msgspec.json.Decoder(dict[str, Memory])) or {}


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


def _read(path: Path, decoder: "msgspec.json.Decoder[T] | msgspec.msgpack.Decoder[T]") -> T | None:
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
