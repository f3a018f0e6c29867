"""Replaces a file so that readers never see partial content. The write may not survive a power loss."""

import errno
import os
from pathlib import Path


def temporary_of(path: Path) -> Path:
    """Return the temporary file that :func:`write_atomically` uses by default."""
    return path.with_name(f".{path.name}.tmp")


def write_atomically(path: Path, content: bytes, mode: int | None, *, temporary: Path | None = None) -> None:
    """Write a temporary file, and rename it to ``path``.

    Args:
        mode: The exact permissions, or None to let the umask decide.
        temporary: Needed if several processes write ``path``. By default, all use the same temporary file.
    """
    temporary = temporary or temporary_of(path)
    handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o666 if mode is None else mode)
    try:
        if mode is not None:
            os.fchmod(handle, mode)
        if os.write(handle, content) < len(content):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    finally:
        os.close(handle)
    temporary.replace(path)
