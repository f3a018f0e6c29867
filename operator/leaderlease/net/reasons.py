"""Converts connection errors into short, readable messages without errno values or library names."""

import errno
from typing import Final

from leaderlease.errors import ConfigError, ConnectionFailed, LeaderLeaseError

REFUSED: Final = "connection refused"
CLOSED: Final = "the other side closed the connection"
UNANSWERED: Final = "no name server answers"
NOT_DECLARED: Final = "is not declared"
"""Text that every release includes in the error message for an undeclared lease.

After a cluster recovery, clients that receive this error wait instead of failing.
"""
IS_A_SET: Final = "is a set of"
NOT_A_SHARD: Final = "is not a shard of"
NO_NEW_KEYS: Final = "new keys are refused"
"""Texts in the refusals that only a set has (P1, P11). ``why`` matches on them."""
NO_MAJORITY: Final = "it cannot reach a majority of the nodes"
DISK_STALLED: Final = "its disk does not answer"
"""The reason that a node gives when it redirects clients because its disk has stalled.

Like ``NO_MAJORITY``, the text is identical in every release. A holder stays connected if the node subsequently renews
its leases.
"""
DISKS_LOST: Final = "disks lost"
"""Prefix of the error reported by a node that has no data although its cluster has run before.

The operator matches on this text.
"""
UNAUTHENTICATED: Final = "unauthenticated"
"""The code with which a node refuses a client for its token. Up to 0.10.0, it is ``refused``, as for other reasons."""


def reason_of(error: BaseException) -> str:
    """Return a short description of a connection error. The address is omitted because the caller already has it."""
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
