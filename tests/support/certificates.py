"""Certificate files, written as a kubelet writes a mounted Secret."""

from pathlib import Path
from typing import Any

import trustme


def write(path: Path, content: bytes) -> Path:
    """Replace a file atomically, and return its path."""
    scratch = path.with_suffix(".new")
    scratch.write_bytes(content)
    return scratch.replace(path)


def issue_files(authority: trustme.CA, folder: Path, *names: str, **options: Any) -> tuple[Path, Path, Path]:
    """Issue a certificate for ``names`` (default: 127.0.0.1), and return the certificate, key and CA file paths."""
    folder.mkdir(exist_ok=True)
    leaf = authority.issue_cert(*(names or ["127.0.0.1"]), **options)
    return (
        write(folder / "tls.crt", b"".join(blob.bytes() for blob in leaf.cert_chain_pems)),
        write(folder / "tls.key", leaf.private_key_pem.bytes()),
        write(folder / "ca.crt", authority.cert_pem.bytes()),
    )
