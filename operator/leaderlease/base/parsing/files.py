"""Reads text files in the encodings and line endings that common editors produce.

- Byte-order marks, UTF-16 and Windows line endings are handled transparently.
- Any other content that is not valid UTF-8 is rejected with the line number. No other encoding is guessed.
- Exceptions, including their chained causes, never contain a file's content or a secret that was passed in place of a
  path.
"""

import errno
import json
import os
import re
from pathlib import Path
from typing import Final

from leaderlease.errors import HIDDEN, ConfigError

TOKEN_BYTES_MAX: Final = 64 << 10
NAME_CHARS_SHOWN: Final = 20
"""Errors show a path of up to this length in full, unless it comes from a TLS or token setting."""
SUFFIXES: Final = frozenset(
    {".cer", ".cert", ".conf", ".crt", ".json", ".jwt", ".key", ".pem", ".token", ".toml", ".txt", ".yaml", ".yml"}
)

_WORDS: Final = re.compile(r"[.~]{0,2}/[a-z/._-]*")
"""A path of plain words. A token can begin with a slash, too, but has digits or capitals."""


def read_text(path: Path, field: str, most: int, errors: str = "strict") -> str:
    """Read and decode a text file that is no larger than ``most`` bytes.

    Raises:
        ConfigError: The file is unreadable, too large, or not text. The message gives the field, path and reason.
    """
    return decode(read_bytes(path, field, most), f"{field} {path}", most, errors)


def read_bytes(path: Path, field: str, most: int, *, waits: bool = True) -> bytes:
    """Read up to ``most + 1`` bytes from a file. The extra byte lets the caller detect an oversized file.

    Args:
        waits: Whether to wait for a writer if the file is a FIFO. If false, a FIFO without a writer reads as empty.

    Raises:
        ConfigError: The file cannot be read.
    """
    content = _read(path, most, waits=waits)
    if isinstance(content, OSError):
        raise ConfigError(f"could not read {field} {shown_path(path, field)}: {content.strerror}") from content
    return content


def shown_path(path: Path, field: str) -> str:
    """Format a path for an error message, redacting it if it could be a secret passed by mistake."""
    text = str(path)
    is_harmless = "tls" not in field and "token" not in field and len(text) <= NAME_CHARS_SHOWN
    # Ignore the root and the current directory: one of them is the last parent of any string.
    is_found = any(os.path.lexists(place) for place in (path, *path.parents[:-1]))
    if is_harmless or is_found or path.suffix in SUFFIXES or _WORDS.fullmatch(text):
        return text
    return f"{HIDDEN} (not shown, because it may be a secret; specify the path of a file)"


def _read(path: Path, most: int, *, waits: bool) -> bytes | OSError:
    """Read at most ``most + 1`` bytes. On failure, return an error that omits the path."""
    try:
        with open(path, "rb", opener=None if waits else _open_at_once) as file:
            return file.read(most + 1)
    except OSError as error:
        return OSError(error.errno, error.strerror)
    except ValueError:
        return OSError(errno.EINVAL, "the path is not valid")


def _open_at_once(path: str, flags: int) -> int:
    if not hasattr(os, "O_NONBLOCK"):  # Windows, which has no FIFOs either.
        return os.open(path, flags)
    descriptor = os.open(path, flags | os.O_NONBLOCK)
    os.set_blocking(descriptor, True)
    return descriptor


def decode(content: bytes, what: str, most: int, errors: str = "strict") -> str:
    """Decode bytes to text and normalize the line endings to LF.

    Args:
        what: The name of the input, for error messages.
        errors: The error handler for ``bytes.decode``. Use ``replace`` to tolerate comments in any encoding.

    Raises:
        ConfigError: The content is larger than ``most`` bytes or is not valid text.
    """
    if len(content) > most:
        raise ConfigError(f"{what} is larger than {most} bytes")
    try:
        return content.decode(json.detect_encoding(content), errors).replace("\r\n", "\n").replace("\r", "\n")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
    # Raise outside the except block, because the original exception contains the file's content.
    raise ConfigError(f"{what} is not valid UTF-8 (line {line}); save it as UTF-8")


def read_token(path: Path, *, waits: bool = True) -> str:
    """Read an authentication token from a file. Return an empty string if the file is empty.

    The token is validated by the node, not by this function. See ``read_bytes`` for the meaning of ``waits``.

    Raises:
        OSError: The file is unreadable, too large, or contains a private key. Clients treat this error as temporary.
    """
    content = _read(path, TOKEN_BYTES_MAX, waits=waits)
    if isinstance(content, OSError):
        raise OSError(content.errno, f"could not be read: {content.strerror}")
    try:
        token = decode(content, what="it", most=TOKEN_BYTES_MAX, errors="replace").strip()
    except ConfigError as error:
        raise OSError(0, f"must contain a token: {error}") from error
    if "PRIVATE KEY-----" in token:
        raise OSError(0, "must contain a token, not a private key; the key was not sent")
    return token


def require_token(path: Path, *, waits: bool = True) -> str:
    """Like :func:`read_token`, but also raise ``OSError`` if the file is empty or its text is not ASCII."""
    token = read_token(path, waits=waits)
    if not token or not token.isascii():
        raise OSError(0, "must contain a token")
    return token
