"""Reads and writes the ``--known-clusters`` file, which lists the eras (cluster generations) created so far (F4).

The file is stored outside the data directory, so that it survives a disk wipe. Each line contains one era's cluster
UUID. A node appends its current era and the earlier eras, and several nodes may share a file. In a pod, a read-only
file, such as a mounted ConfigMap, is maintained externally. Lines are never removed automatically.
"""

import codecs
import errno
import json
import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from leaderlease.base.parsing.files import read_text, shown_path
from leaderlease.conventions.eras import cluster_of
from leaderlease.errors import ConfigError
from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.facts import Facts
from leaderlease.node.storage.in_use_marker import sync_directory
from leaderlease.paxos.membership import Configuration
from leaderlease.wire.standing import NO_ERA

FLAG: Final = "--known-clusters"
FILE_NAME: Final = "known-clusters"
FILE_BYTES_MAX: Final = 1 << 20
ERAS_NEARBY: Final = 64
"""Number of eras around an expected era to look up or record, since an era cannot be derived from its UUID."""
_READ_ONLY: Final = (errno.EROFS, errno.EACCES, errno.EPERM)


def default_path(data: Path, variables: Mapping[str, str]) -> Path | None:
    """Return the file for a node without the setting, or None if its user has no place for one.

    It is in a state directory of the systemd unit, or else in that of the user. Rejected: a file beside ``data``. That
    is often on the same volume, and the parent of ``/var/lib/leaderlease`` is writable only for root.
    """
    for directory in map(Path, variables.get("STATE_DIRECTORY", "").split(":")):
        if directory.is_absolute() and not (_is_within(directory, data) or _is_within(data, directory)):
            return directory / FILE_NAME
    state = Path(variables.get("XDG_STATE_HOME", ""))
    if not state.is_absolute():
        home = Path(variables.get("HOME") or os.path.expanduser("~"))  # noqa: PTH111 (Path.home() can raise)
        if not (home.is_absolute() and home.is_dir()):
            return None
        state = home / ".local" / "state"
    return state / "leaderlease" / FILE_NAME


def consult(facts: Facts, entered: Configuration | None = None) -> tuple[int, str]:
    """Record the eras of ``entered``, or only check that the file could take them. Then read it.

    Return ``Facts.listed`` and ``Facts.listing_fault``. Nothing is raised, because a member must restart without
    the file.
    """
    settings = facts.settings
    path = settings.known_clusters
    faults = []
    try:
        _write(settings, facts.origin, entered)
    except ConfigError as error:
        faults.append(str(error))
    try:
        listed = listed_era(path, facts.origin, (facts.mark, settings.era))
    except ConfigError as error:
        listed = facts.listed
        faults.append(str(error))
    return listed, faults[0] if faults else ""


def _write(settings: NodeConfig, origin: str, entered: Configuration | None) -> None:
    path = settings.known_clusters
    if path is None:
        if settings.is_known_clusters_default:
            raise ConfigError(f"{FLAG} has no default, because this user has no home directory")
        return
    shown = f"{FLAG} {shown_path(path, FLAG)}"
    if _is_within(path, settings.data):
        raise ConfigError(f"{shown} is inside --data, and would be lost with it")
    try:
        if settings.is_known_clusters_default:
            path.parent.mkdir(parents=True, exist_ok=True)
        if entered is None:
            _append(path, [])
        else:
            record_eras(path, origin, entered)
    except OSError as error:
        is_kept_by_others = (settings.is_in_pod or settings.await_permit) and not settings.is_known_clusters_default
        if not (is_kept_by_others and error.errno in _READ_ONLY):
            raise ConfigError(f"could not write {shown}: {error.strerror}") from error


def listed_era(path: Path | None, origin: str, expected: Iterable[int]) -> int:
    """Return the highest era (cluster generation) that ``--known-clusters`` lists for ``origin``, or ``NO_ERA``.

    The search covers ``ERAS_NEARBY`` consecutive eras starting at 0, and as many starting at each era in ``expected``.

    Raises:
        ConfigError: The file cannot be read.
    """
    listed = _read(path) if path is not None else set()
    if not listed or not origin:
        return NO_ERA
    eras = {era for first in (0, *expected) for era in range(max(first, 0), first + ERAS_NEARBY)}
    return max((era for era in eras if cluster_of(origin, era) in listed), default=NO_ERA)


def record_eras(path: Path, origin: str, configuration: Configuration) -> None:
    """Durably append the UUIDs of the current and earlier cluster generations to ``--known-clusters``.

    Raises:
        ConfigError: The file cannot be read.
        OSError: The file cannot be written.
    """
    era = configuration.era
    listed = _read(path)
    is_derived = cluster_of(origin, era) == configuration.cluster
    earlier = sorted({0, *range(max(era - ERAS_NEARBY, 0), era)} - {era}) if is_derived else []
    wanted = [*(cluster_of(origin, one) for one in earlier), configuration.cluster.lower()]
    if missing := [one for one in wanted if one not in listed]:
        _append(path, missing)


def _append(path: Path, lines: list[str]) -> None:
    """Durably append lines. Without any, make the file end with a blank line, which tries a write only once."""
    with os.fdopen(os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644), "ab") as file:
        content = os.pread(file.fileno(), FILE_BYTES_MAX, 0)
        # People edit this file, too: the last line may lack a newline.
        text = _encode_like("\n" + "\n".join(lines) + "\n", content)
        if not content.endswith(text):
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
            sync_directory(path.parent)


def _encode_like(text: str, content: bytes) -> bytes:
    """Encode ``text`` so that it can be appended to ``content``."""
    encoding = json.detect_encoding(content).removesuffix("-sig")
    if encoding in ("utf-16", "utf-32"):
        # These codecs would write a second byte-order mark, and use the byte order of this machine.
        encoding += "-le" if content.startswith(codecs.BOM_LE) else "-be"
    return text.encode(encoding)


def _read(path: Path) -> set[str]:
    try:
        return set(read_text(path, FLAG, FILE_BYTES_MAX).lower().split())
    except ConfigError as error:
        if not isinstance(error.__cause__, FileNotFoundError):
            raise
    return set()


def _is_within(path: Path, directory: Path) -> bool:
    return path.resolve().is_relative_to(directory.resolve())
