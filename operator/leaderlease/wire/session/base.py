"""The base class of session messages, and the answers that any request can get."""

import msgspec


class SessionMessage(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """One message; the tag is its first element."""


class Done(SessionMessage, frozen=True, tag="OK"):
    """The request took effect; ``term`` is the resulting term or generation."""

    request: int
    term: int = 0


class Failed(SessionMessage, frozen=True, tag="F"):
    """The request failed; ``code`` is that of the error class (``errors.py``)."""

    request: int
    code: str
    text: str
