"""Converts connection errors into short, readable messages without errno values or library names."""

import errno
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

from leaderlease.errors import CauseCode, ConfigError, ConnectionFailed, LeaderLeaseError

REFUSED: Final = "connection refused"
CLOSED: Final = "the other side closed the connection"
UNANSWERED: Final = "no name server answers"
NO_MAJORITY: Final = "it cannot reach a majority of the nodes"
DISK_STALLED: Final = "its disk does not answer"
STALLED: Final = "DiskStalled"
"""The code for a stalled disk. Clients then move to another node, so it reaches no user."""
OBSTACLES: Final[Mapping[str, str]] = {CauseCode.NO_MAJORITY: NO_MAJORITY, STALLED: DISK_STALLED}
"""The words for each cause that keeps a node from serving for now."""
TOKEN_OMITTED: Final = "this client sends its token only over TLS, so give it the CA of the nodes"
OTHER_CA: Final = "another CA has issued it"
WRONG_ADDRESS: Final = 64
"""OpenSSL's code for a certificate that lacks the IP address."""
_WRONG_DATE: Final = (9, 10)
_UNKNOWN_ISSUER: Final = (19, 20)
"""OpenSSL's codes for a certificate that is not yet valid or has expired, and for a chain that ends at another CA."""


def format_date(unix_s: float) -> str:
    """Format a time of the wall clock to the minute, so that a message with the present time changes seldom."""
    return f"{datetime.fromtimestamp(unix_s, UTC):%Y-%m-%d %H:%M} UTC"


def reason_of(error: BaseException, now_s: float | None = None) -> str:
    """Return a short description of a connection error. The address is omitted because the caller already has it.

    Args:
        now_s: The time of the wall clock. It is shown if the dates of a certificate were refused.
    """
    if isinstance(error, ConnectionRefusedError):
        return REFUSED
    if isinstance(error, ConnectionResetError):
        return CLOSED
    if type(error).__name__ == "gaierror":
        return f"unknown host: {UNANSWERED}" if UNANSWERED in error.args else "unknown host"
    if isinstance(error, TimeoutError) and not error.errno:
        return "no answer in time"
    # Use getattr instead of importing ``ssl``, so that a client without TLS avoids the cost of the import.
    untrusted = getattr(error, "verify_message", "")
    if untrusted:
        code = getattr(error, "verify_code", 0)
        if code in _WRONG_DATE and now_s is not None:
            untrusted += f", and the local clock shows {format_date(now_s)}"
        elif code in _UNKNOWN_ISSUER:
            untrusted += f", so {OTHER_CA}"
        return f"TLS: its certificate is not trusted ({untrusted})"
    library_reason = getattr(error, "reason", None)
    if library_reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "HTTP_REQUEST"):
        return "TLS: the server does not use it"
    if isinstance(library_reason, str):
        return f"TLS: {library_reason.replace('_', ' ').lower()}"
    return (isinstance(error, OSError) and error.strerror) or str(error) or type(error).__name__


def reason_at(endpoint: str, error: LeaderLeaseError) -> str:
    """Return why a request to one endpoint failed, without the address if the error has a reason for it."""
    reasons = error.reasons if isinstance(error, ConnectionFailed) else {}
    return reasons.get(endpoint) or str(error)


def cannot_listen(flag: str, address: object, error: OSError) -> ConfigError:
    """Return a ``ConfigError`` that explains why a server could not listen on ``address``."""
    if error.errno == errno.EADDRINUSE:
        return ConfigError(
            f"{flag}: {address} is already in use; stop the process that is using it, or choose another port"
        )
    return ConfigError(f"{flag}: could not listen on {address}: {reason_of(error)}")
