"""Refuses requests that a page of another site has made a browser send, also after DNS rebinding.

The policies differ on purpose:

| Server             | Function                       | Host must name loopback                          |
|--------------------|--------------------------------|--------------------------------------------------|
| The sidecar        | ``check_origin``               | For a browser, if the sidecar listens there      |
| The Lease endpoint | ``why_foreign``                | Always, and so must Origin                       |
| The web page       | ``check_same_origin``          | Always, and Origin must equal it                 |
| A node             | ``is_addressed_to_loopback``   | For a membership change, which needs JSON, too   |
"""

import contextlib
from collections.abc import Mapping
from functools import lru_cache
from typing import Final
from urllib.parse import urlsplit

from leaderlease.base.http.messages import QUOTED_CHARS_MAX, HttpError, Request
from leaderlease.base.parsing import hosts
from leaderlease.base.parsing.values import shown

BROWSER_HEADERS: Final = ("origin", "referer", "sec-fetch-site")
"""Headers that identify a request as coming from a browser.

Browsers send Origin with every POST, and a page cannot remove it. Other clients send none of these headers.
"""
OWN_SITES: Final = ("none", "same-origin", "same-site")
URL_CHARS_MAX: Final = 512
"""More than any scheme, host and port need. ``urlsplit`` keeps its latest arguments in memory."""
AUTHORITIES_KEPT: Final = 4
"""For how many values of Host and Origin the result is kept. A program always sends the same one."""


def check_origin(request: Request, listens_at: str) -> None:
    """Reject cross-site browser requests to the sidecar, and DNS rebinding attempts, with status 403.

    Non-browser clients may use any host name, such as an alias or a proxy's name. Browsers may use any host name only
    if the server listens on a non-loopback address.
    """
    if not any(name in request.headers for name in BROWSER_HEADERS):
        return
    origin = _parse(request.headers["origin"])[0] if "origin" in request.headers else None
    if origin is not None and _is_this_machine(origin):
        # The page is served from this machine. Browsers treat localhost and 127.0.0.1 as different sites.
        return
    host, _ = _parse("//" + request.headers.get("host", ""))
    if request.headers.get("sec-fetch-site", "") == "cross-site":
        raise HttpError(403, "Sec-Fetch-Site: cross-site requests are not allowed")
    if origin is not None and (not origin or origin != host):
        raise HttpError(403, f"Origin: {origin[:QUOTED_CHARS_MAX] or 'null'!r} is not allowed to make this request")
    # A name without a dot resolves on this machine or its network, never through an attacker's DNS.
    is_short_name = bool(host) and "." not in host
    if _is_this_machine(listens_at) and not (is_short_name or host == listens_at or _is_this_machine(host)):
        raise HttpError(403, f"Host: {host[:QUOTED_CHARS_MAX]!r} is not an allowed host name for {listens_at}")


def why_foreign(headers: Mapping[str, str]) -> str:
    """Return why the Lease endpoint refuses a request with these lowercase headers, or an empty string (L14).

    The endpoint authenticates nobody. It listens on loopback, but a forwarded port or a browser in the pod reaches it.
    """
    host, origin, site = headers.get("host"), headers.get("origin"), headers.get("sec-fetch-site")
    allowed = "it must name localhost or a loopback address"
    # After DNS rebinding, a page is its own origin, and only Host shows where it came from.
    if host is not None and not _names_loopback(host.lower()):
        return f"the header Host is {shown(host)}; {allowed}"
    # WebSocket libraries send an Origin too: the address that they connect to.
    schemes = ("http://", "https://")
    if origin is not None and not any(_names_loopback(origin.lower().removeprefix(one)) for one in schemes):
        return f"the header Origin is {shown(origin)}; {allowed}"
    if site is not None and site.lower() not in OWN_SITES:
        return f"the header Sec-Fetch-Site is {shown(site)}; it must be one of {', '.join(OWN_SITES)}"
    return ""


def check_same_origin(request: Request) -> None:
    """Reject, with status 403, a request to the web page that comes neither from the page nor from the address bar.

    The page shows what the user's own credentials may read, so another port counts as another site. Host may name any
    port, because a tunnel can change it.
    """
    host = request.headers.get("host", "").lower()
    if not _names_loopback(host):
        raise HttpError(403, f"Host: {host[:QUOTED_CHARS_MAX]!r} is not allowed; use localhost or a loopback address")
    is_own_site = request.headers.get("sec-fetch-site", "none") in ("none", "same-origin")
    is_own_origin = request.headers.get("origin", f"http://{host}") == f"http://{host}"
    if not (is_own_site and is_own_origin):
        raise HttpError(403, "requests from other sites are not allowed; enter the address in the address bar")


def is_addressed_to_loopback(request: Request) -> bool:
    """Return whether the Host header is ``localhost`` or a loopback address, with a port."""
    host = request.headers.get("host", "")
    return _names_loopback(host) and _parse(f"//{host}")[1] is not None


def is_json(request: Request) -> bool:
    """Return whether the Content-Type is JSON, which a cross-origin page cannot send without a CORS preflight."""
    return request.headers.get("content-type", "").partition(";")[0].strip() == "application/json"


def _parse(url: str) -> tuple[str, int | None]:
    """Return the lowercase host and the port of a URL. The host is empty if the URL is invalid."""
    if len(url) <= URL_CHARS_MAX:
        with contextlib.suppress(ValueError):
            parts = urlsplit(url)
            return parts.hostname or "", parts.port
    return "", None


@lru_cache(maxsize=AUTHORITIES_KEPT)
def _names_loopback(authority: str) -> bool:
    """Return whether the text is exactly ``localhost`` or a loopback address, with or without a port."""
    host, port = _parse(f"//{authority}")
    # ``urlsplit`` also accepts a user, a path, tabs and the zone of an IPv6 address.
    exact = hosts.bracketed(host) + ("" if port is None else f":{port}")
    return authority == exact and "%" not in host and hosts.is_loopback(f"{host}:0")


def _is_this_machine(host: str) -> bool:
    return hosts.is_loopback(f"{host}:0") or host.endswith(".localhost")
