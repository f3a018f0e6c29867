"""The contents of the TLS files, and the certificates in a PEM text."""

import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

Files = tuple[Path | None, Path | None, Path | None]
"""The paths to the certificate, key and CA files. A path is None if the TLS context does not need that file."""

_CERTIFICATE: Final = re.compile(
    r"^-----BEGIN ((?:X509 |TRUSTED )?CERTIFICATE)-----$[^-]*+(?:-----END \1-----(?![!-~]))?", re.MULTILINE
)
"""A certificate under any of OpenSSL's labels, with or without its last line.

Tenants can supply the text. The search is linear because a body stops at the first ``-``.
"""


@dataclass(frozen=True)
class Pems:
    """The contents of the certificate, key and CA files. A field is empty if its file is not configured."""

    files: Files
    cert: bytes = b""
    key: bytes = field(default=b"", repr=False)
    ca: str = ""


def certificates_in(text: str | bytes) -> list[str]:
    """Return the PEM certificates in a text, without indentation. Private keys and everything else are dropped.

    A certificate without an end is kept, so that OpenSSL refuses a file that is half written.
    """
    data = text.encode("ascii", "ignore") if isinstance(text, str) else text
    plain = "\n".join(line.strip() for line in data.decode("ascii", "ignore").splitlines())
    return [f"{found[0].rstrip()}\n" for found in _CERTIFICATE.finditer(plain)]
