"""Keeps other users from reading the data files, because a holder's nonce is enough to release its lease.

SQLite gives its log and its journal the mode of the database.
"""

import logging
import stat
from collections.abc import Iterable
from pathlib import Path
from typing import Final

PRIVATE: Final = 0o600
_FS_GROUP: Final = stat.S_ISGID | stat.S_IWGRP
"""The bits that the kubelet sets on each directory when it applies ``fsGroup`` to a volume."""

logger = logging.getLogger("leaderlease.storage")


def make_private(directory: Path, files: Iterable[Path]) -> None:
    """Remove the access of other users to these files. A file whose mode cannot be changed stays usable.

    A group that may write because of ``fsGroup`` keeps its access: the next pod may have another user, and with
    ``OnRootMismatch`` the kubelet would not restore it.

    Raises:
        OSError: The directory cannot be read.
    """
    directory_mode = directory.stat().st_mode
    is_shared = directory_mode & _FS_GROUP == _FS_GROUP
    refusal = ""
    for path in files:
        try:
            mode = stat.S_IMODE(path.stat().st_mode)
            unwanted = stat.S_IRWXO if is_shared and mode & stat.S_IWGRP else stat.S_IRWXO | stat.S_IRWXG
            if mode & unwanted:
                path.chmod(mode & ~unwanted)
        except OSError as error:
            refusal = refusal or f"{path}: {error.strerror}"
    if refusal and directory_mode & stat.S_IXOTH:
        logger.warning(
            "could not change the mode of %s. Other users may read the nonces; give the directory the mode 0700",
            refusal,
        )
