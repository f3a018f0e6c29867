"""Keeps other web sites away from the page, which shows what the user's own credentials may read.

- The Host header must name this machine, so that another site cannot point its own name at it (DNS rebinding). Any port
  is allowed, because a tunnel can change it.
- A browser's request must come from the page itself or from the address bar. Another port is another site.
- The page runs only its own files, connects only to this server, and cannot be framed.
"""

from typing import Final

from leaderlease.http.messages import QUOTED_CHARS_MAX, HttpError, Request
from leaderlease.parsing.hosts import is_loopback

POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
HEADERS: Final = (
    (b"content-security-policy", POLICY.encode()),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"no-referrer"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"cross-origin-opener-policy", b"same-origin"),
)
"""The headers of every response."""


def check_request(request: Request) -> None:
    """Refuse a request for another host, or from another site.

    Raises:
        HttpError: With status 403.
    """
    host = request.headers.get("host", "").lower()
    has_port = host.rpartition(":")[2].isdigit()
    if not is_loopback(host if has_port else f"{host}:80"):
        raise HttpError(403, f"Host: {host[:QUOTED_CHARS_MAX]!r} is not allowed; use localhost or a loopback address")
    is_own_site = request.headers.get("sec-fetch-site", "none") in ("none", "same-origin")
    is_own_origin = request.headers.get("origin", f"http://{host}") == f"http://{host}"
    if not (is_own_site and is_own_origin):
        raise HttpError(403, "requests from other sites are not allowed; enter the address in the address bar")
