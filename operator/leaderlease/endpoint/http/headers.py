"""Which headers pass between a client and the API server, and which belong to one connection (RFC 9110, 7.6.1)."""

from typing import Final

import h11

Headers = list[tuple[bytes, bytes]]

HOP_BY_HOP: Final = frozenset(
    {
        b"connection",
        b"keep-alive",
        b"proxy-authenticate",
        b"proxy-authorization",
        b"proxy-connection",
        b"te",  # codespell:ignore
        b"upgrade",
    }
)
FRAMING: Final = frozenset({b"content-length", b"transfer-encoding"})
"""A body keeps its framing, even if the Connection header names these."""


def for_upstream(head: h11.Request, *, target: str, authority: bytes) -> h11.Request:
    """Return a client's request as the API server gets it. ``authority`` replaces the Host header (L16)."""
    options = _options(head)
    headers = [(b"Host", authority), *_end_to_end(head, dropped=options | {b"host"})]
    if b"upgrade" in options and head.http_version == b"1.1":
        headers += _upgrade(head)
    return h11.Request(method=head.method, target=target, headers=headers)


def for_client(head: h11.Response, *, closes: bool) -> h11.Response:
    """Return the API server's response as the client gets it. ``closes`` announces the end of its connection."""
    headers = _end_to_end(head, dropped=_options(head))
    if closes:
        headers.append((b"Connection", b"close"))
    return h11.Response(status_code=head.status_code, headers=headers, reason=head.reason)


def interim_for_client(head: h11.InformationalResponse) -> h11.InformationalResponse:
    """Return a 1xx response as the client gets it."""
    headers = _end_to_end(head, dropped=_options(head))
    if head.status_code == 101:
        headers += _upgrade(head)
    return h11.InformationalResponse(status_code=head.status_code, headers=headers, reason=head.reason)


_Head = h11.Request | h11.Response | h11.InformationalResponse


def _options(head: _Head) -> set[bytes]:
    lines = (value for name, value in head.headers.raw_items() if name.lower() == b"connection")
    return {option.strip().lower() for line in lines for option in line.split(b",")}


def _end_to_end(head: _Head, *, dropped: set[bytes]) -> Headers:
    items = head.headers.raw_items()
    dropped = (dropped - FRAMING) | HOP_BY_HOP
    if any(name.lower() == b"transfer-encoding" for name, _ in items):
        # With both, two parsers could disagree about where the body ends.
        dropped.add(b"content-length")
    return [(name, value) for name, value in items if name.lower() not in dropped]


def _upgrade(head: _Head) -> Headers:
    protocols = [(name, value) for name, value in head.headers.raw_items() if name.lower() == b"upgrade"]
    return [(b"Connection", b"Upgrade"), *protocols] if protocols else []
