"""Reads and writes the ``--known-clusters`` file, which lists the eras (cluster generations) created so far (F4).

The file is stored outside the data disk, so that it survives a disk wipe. Each line contains one era's cluster UUID. A
node appends its current era and the earlier eras. A read-only file, such as a mounted ConfigMap, is maintained
externally. Lines are never removed automatically.
"""

import codecs
import errno
import json
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from leaderlease.base.parsing.files import read_text
from leaderlease.conventions.eras import cluster_of
from leaderlease.errors import ConfigError
from leaderlease.paxos.membership import Configuration
from leaderlease.wire.standing import NO_ERA

FILE_BYTES_MAX: Final = 1 << 20
ERAS_NEARBY: Final = 64
"""Number of eras around an expected era to look up or record, since an era cannot be derived from its UUID."""
_READ_ONLY: Final = (errno.EROFS, errno.EACCES, errno.EPERM)


def listed_era(path: Path | None, origin: str, expected: Iterable[int]) -> int:
    """Return the highest era (cluster generation) that ``--known-clusters`` lists for ``origin``, or ``NO_ERA``.

    The search covers ``ERAS_NEARBY`` consecutive eras starting at 0, and as many starting at each era in ``expected``.

    Raises:
        ConfigError: The file cannot be read, or its directory does not exist.
    """
    listed = _read(path) if path is not None else set()
    if not listed or not origin:
        return NO_ERA
    eras = {era for first in (0, *expected) for era in range(max(first, 0), first + ERAS_NEARBY)}
    return max((era for era in eras if cluster_of(origin, era) in listed), default=NO_ERA)


def record_eras(path: Path | None, origin: str, configuration: Configuration) -> None:
    """Durably append the UUIDs of the current and earlier cluster generations to ``--known-clusters``, if writable.

    Raises:
        ConfigError: The file cannot be read, or the disk fails.
    """
    if path is None:
        return
    era = configuration.era
    listed = _read(path)
    is_derived = cluster_of(origin, era) == configuration.cluster
    earlier = sorted({0, *range(max(era - ERAS_NEARBY, 0), era)} - {era}) if is_derived else []
    wanted = [*(cluster_of(origin, one) for one in earlier), configuration.cluster.lower()]
    if not (missing := [one for one in wanted if one not in listed]):
        return
    try:
        fd = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644)
        try:
            # People edit this file, too: the last line may lack a newline.
            os.write(fd, _encode_like("\n".join(["", *missing, ""]), os.pread(fd, FILE_BYTES_MAX, 0)))
            os.fsync(fd)
        finally:
            os.close(fd)
    except OSError as error:
        if error.errno not in _READ_ONLY:
            raise ConfigError(f"--known-clusters {path}: could not write the file: {error.strerror}") from error


def _encode_like(text: str, content: bytes) -> bytes:
    """Encode ``text`` so that it can be appended to ``content``."""
    encoding = json.detect_encoding(content).removesuffix("-sig")
    if encoding in ("utf-16", "utf-32"):
        # These codecs would write a second byte-order mark, and use the byte order of this machine.
        encoding += "-le" if content.startswith(codecs.BOM_LE) else "-be"
    return text.encode(encoding)


def _read(path: Path) -> set[str]:
    try:
        return set(read_text(path, "--known-clusters", FILE_BYTES_MAX).lower().split())
    except ConfigError as error:
        if not isinstance(error.__cause__, FileNotFoundError):
            raise
    if not path.parent.is_dir():
        raise ConfigError(
            f"--known-clusters {path}: the directory {path.parent} does not exist, so cluster IDs cannot be recorded. "
            "Create the directory, or specify a different path"
        )
    return set()
