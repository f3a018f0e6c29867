"""Parses the successor and the term of a release, step-down or transfer."""

import contextlib
import logging
from typing import Any, Final

import msgspec

from leaderlease.errors import ConfigError
from leaderlease.http.messages import HttpError, Request
from leaderlease.log_fields import about
from leaderlease.parsing.names import parse_identity, parse_term

_UNREADABLE: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)

log = logging.getLogger("leaderlease.sidecar.api")


class _Body(msgspec.Struct, forbid_unknown_fields=True):
    """The JSON body, which is optional unless a successor is required."""

    successor: str = ""
    term: int | None = None


class _AnyBody(msgspec.Struct):
    """Finds the term in a body that may be invalid otherwise, such as an event that the application sends back."""

    term: Any = None


def term_if_valid(request: Request, lease: str) -> int | None:
    """Return the term that a request names in its body, or else in its query. Return None if it names none.

    A value that is not a term is logged and ignored. Releases up to 0.11.0 accept such a request, so 400 would break
    its sender. 0 is the term that a sidecar reports before it knows any, and is never held.
    """
    in_body = None
    with contextlib.suppress(*_UNREADABLE):
        in_body = msgspec.json.decode(request.body, type=_AnyBody).term
    if isinstance(in_body, float) and in_body.is_integer():
        in_body = int(in_body)
    for value in (in_body, request.query.get("term")):
        if value is not None:
            try:
                return parse_term(str(value), least=0)
            except ConfigError as error:
                log.warning("%s; the value is ignored, so it protects no later term", error, extra=about(lease))
    return None


def successor_if_valid(request: Request, lease: str) -> str:
    """Return the successor named in a release request, or an empty string if it is missing or invalid.

    The application has already stopped its work, so an invalid successor must not prevent the release.
    """
    try:
        return named_successor(request, is_needed=False)
    except HttpError as error:
        log.warning("%s; the release names no successor", error, extra=about(lease))
        return ""


def named_successor(request: Request, *, is_needed: bool) -> str:
    """Return the successor that a request names in its body, or else in its query.

    Raises:
        HttpError: The body or the successor is invalid, or a successor is needed and missing.
    """
    successor = request.query.get("successor", "")
    if request.body.strip():
        try:
            named = msgspec.json.decode(request.body, type=_Body).successor
        except _UNREADABLE as error:
            raise HttpError(
                400, f'invalid request body ({error}); expected JSON such as {{"successor": "pod-b", "term": 7}}'
            ) from None
        successor = named if named.strip() else successor
    # A name that a script read from a file or a command may still have its line end.
    successor = successor.rstrip("\r\n")
    if is_needed and not successor.strip():
        raise HttpError(400, 'successor is required; specify an identity, for example {"successor": "pod-b"}')
    try:
        return parse_identity(successor, "successor") if successor else ""
    except ConfigError as error:
        raise HttpError(400, str(error)) from None
