"""Short, readable reasons why a connection failed or ended, in place of errno numbers and library names."""

import errno
from typing import Final

from leaderlease.errors import ConfigError

REFUSED: Final = "connection refused"
CLOSED: Final = "the other side closed the connection"
UNANSWERED: Final = "no name server answers"
NOT_DECLARED: Final = "is not declared"
"""In the refusal of a candidate, in every release. Clients wait at this one after a recovery."""
NO_MAJORITY: Final = "it cannot reach a majority of the nodes"
DISK_STALLED: Final = "its disk does not answer"
"""Why a node sends a client away, in every release. A holder stays if that node then renews its leases."""
DISKS_LOST: Final = "disks lost"
"""First words of a blank node's refusal if its cluster has run before. The operator searches for them."""


def reason_of(error: BaseException) -> str:
    """Return what went wrong, without the address, which the caller knows."""
    if isinstance(error, ConnectionRefusedError):
        return REFUSED
    if isinstance(error, ConnectionResetError):
        return CLOSED
    if type(error).__name__ == "gaierror":
        return f"unknown host: {UNANSWERED}" if UNANSWERED in error.args else "unknown host"
    if isinstance(error, TimeoutError) and not error.errno:
        return "no answer in time"
    # ``ssl`` is not imported for this: a client without TLS does not pay for it.
    untrusted = getattr(error, "verify_message", "")
    if untrusted:
        return f"TLS: its certificate is not trusted ({untrusted})"
    library_reason = getattr(error, "reason", None)
    if library_reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "HTTP_REQUEST"):
        return "TLS: the server does not use it"
    if isinstance(library_reason, str):
        return f"TLS: {library_reason.replace('_', ' ').lower()}"
    return (isinstance(error, OSError) and error.strerror) or str(error) or type(error).__name__


def cannot_listen(flag: str, address: object, error: OSError) -> ConfigError:
    """Return the error for an address on which a server cannot listen."""
    if error.errno == errno.EADDRINUSE:
        return ConfigError(f"{flag}: {address} is in use: stop the process that uses it, or choose another port")
    return ConfigError(f"{flag}: cannot listen on {address}: {reason_of(error)}")
