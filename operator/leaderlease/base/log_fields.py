"""The fields that say what a log record is about. Log calls pass them as ``extra=about(...)``.

All fields share one attribute of the record. ``logging`` raises ``KeyError`` if ``extra`` names an attribute that
exists, and an application's record factory may well set ``term`` or ``peer``.
"""

from enum import StrEnum
from typing import Final

ATTRIBUTE: Final = "leaderlease_fields"
READ_BY_WHY: Final = ("event", "cause", "refusal", "field", "least_duration_s", "lease", "term")

Fields = dict[str, str | int]
Extra = dict[str, Fields]


class LogEvent(StrEnum):
    """The records of a sidecar or a Lease endpoint that ``why`` reads. It quotes the end of ``LEASE: WHAT: DETAIL``."""

    ELECTED = "Elected"
    TERM_ENDED = "TermEnded"
    HEALTH_CHANGED = "HealthChanged"
    QUORUM_CHANGED = "QuorumChanged"
    IDLE = "Idle"
    FIRST_REQUEST = "FirstRequest"
    OTHER_LEASE = "OtherLease"
    REQUEST_REFUSED = "RequestRefused"
    WRITE_ACCEPTED = "WriteAccepted"
    WRITE_REFUSED = "WriteRefused"


def about(
    lease: str = "", *, term: int = 0, holder: str = "", peer: object = None, ballot: object = None, **codes: str
) -> Extra:
    """Return the ``extra`` argument of a log call. Empty values are omitted, and all but ``term`` become strings.

    Args:
        lease: The lease name, as ``namespace/name``.
        holder: The name of the holder of ``term``.
        peer: The other end of a connection: a member's name, or else an address.
        codes: For ``why``: the ``event``, its ``cause``, and the code of an endpoint's ``refusal`` with its details.
    """
    fields: Fields = {
        "lease": lease,
        "term": term,
        "holder": holder,
        "peer": str(peer or ""),
        "ballot": str(ballot or ""),
        **codes,
    }
    return {ATTRIBUTE: {key: value for key, value in fields.items() if value}}


def codes_as_text(record: object) -> str:
    """Return the end of a line in a text log: the fields that ``why`` reads, if the record has an ``event``."""
    fields = getattr(record, ATTRIBUTE, {})
    pairs = (f"{key}={fields[key]}" for key in READ_BY_WHY if key in fields)
    return f" [{' '.join(pairs)}]" if "event" in fields else ""


def attach(error: Exception, extra: Extra) -> Exception:
    """Return ``error`` with fields for the record that reports it when the command exits."""
    vars(error).update(extra)
    return error


def attached(error: Exception) -> Extra:
    """Return the fields that ``attach`` has given to an error."""
    return {ATTRIBUTE: getattr(error, ATTRIBUTE, {})}
