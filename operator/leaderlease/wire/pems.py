"""The contents of TLS files, as they were read at one time."""

from dataclasses import dataclass, field
from pathlib import Path

Files = tuple[Path | None, Path | None, Path | None]
"""Certificate, key and CA; None for files that a context does not need."""


@dataclass(frozen=True)
class Pems:
    """The contents of certificate, key and CA files; empty for those that are not given."""

    files: Files
    cert: bytes = b""
    key: bytes = field(default=b"", repr=False)
    ca: str = ""
