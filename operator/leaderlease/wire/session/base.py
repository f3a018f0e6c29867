"""The base class for session messages, and the generic success and failure responses."""

import msgspec


class SessionMessage(msgspec.Struct, frozen=True, array_like=True, tag=True, gc=False):
    """Base class for session messages. Each message is encoded as an array whose first element is its type tag."""


class Done(SessionMessage, frozen=True, tag="OK"):
    """The response to a successful request. ``term`` is the resulting lease term or register generation."""

    request: int
    term: int = 0


class Failed(SessionMessage, frozen=True, tag="F"):
    """The response to a failed request. ``code`` identifies the exception class in ``errors.py``."""

    request: int
    code: str
    text: str
