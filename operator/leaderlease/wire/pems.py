"""A snapshot of the contents of the TLS files."""

from dataclasses import dataclass, field
from pathlib import Path

Files = tuple[Path | None, Path | None, Path | None]
"""The paths to the certificate, key and CA files. A path is None if the TLS context does not need that file."""


@dataclass(frozen=True)
class Pems:
    """The contents of the certificate, key and CA files. A field is empty if its file is not configured."""

    files: Files
    cert: bytes = b""
    key: bytes = field(default=b"", repr=False)
    ca: str = ""
