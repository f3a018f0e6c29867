"""The fields that say what a log record is about. Log calls pass them as ``extra=about(...)``.

All fields share one attribute of the record. ``logging`` raises ``KeyError`` if ``extra`` names an attribute that
exists, and an application's record factory may well set ``term`` or ``peer``.
"""

from typing import Final

ATTRIBUTE: Final = "leaderlease_fields"

Fields = dict[str, str | int]
Extra = dict[str, Fields]


def about(lease: str = "", *, term: int = 0, holder: str = "", peer: object = None, ballot: object = None) -> Extra:
    """Return the ``extra`` argument of a log call. Empty values are omitted, and all but ``term`` become strings.

    Args:
        lease: The lease name, as ``namespace/name``.
        holder: The name of the holder of ``term``.
        peer: The other end of a connection: a member's name, or else an address.
    """
    fields: Fields = {
        "lease": lease,
        "term": term,
        "holder": holder,
        "peer": str(peer or ""),
        "ballot": str(ballot or ""),
    }
    return {ATTRIBUTE: {key: value for key, value in fields.items() if value}}


def attach(error: Exception, extra: Extra) -> Exception:
    """Return ``error`` with fields for the record that reports it when the command exits."""
    vars(error).update(extra)
    return error


def attached(error: Exception) -> Extra:
    """Return the fields that ``attach`` has given to an error."""
    return {ATTRIBUTE: getattr(error, ATTRIBUTE, {})}
