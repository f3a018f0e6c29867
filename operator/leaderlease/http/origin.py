"""Checks where a request comes from, so that a foreign web page cannot make a browser change anything.

``check_origin`` accepts every program and the pages of this machine. The sidecar uses it. A node is stricter with
changes of members: it requires both ``is_addressed_to_loopback`` and ``is_json``.
"""

import ipaddress
from typing import Final
from urllib.parse import urlsplit

from leaderlease.http.messages import QUOTED_CHARS_MAX, HttpError, Request
from leaderlease.parsing import hosts

BROWSER_HEADERS: Final = ("origin", "referer", "sec-fetch-site")
"""A browser sends Origin with every POST, and a page cannot remove it. Other programs send none of these."""


def check_origin(request: Request, listens_at: str) -> None:
    """Refuse requests of a browser for a foreign page, and foreign host names that point here.

    Other programs can use any host name, such as an alias or that of a proxy. So can a browser, if the server listens
    on more than loopback.
    """
    if not any(name in request.headers for name in BROWSER_HEADERS):
        return
    origin = _host(request.headers["origin"]) if "origin" in request.headers else None
    if origin is not None and _is_loopback(origin):
        # A page of this machine. For a browser, localhost and 127.0.0.1 are different sites.
        return
    host = _host("//" + request.headers.get("host", ""))
    if request.headers.get("sec-fetch-site", "") == "cross-site":
        raise HttpError(403, "Sec-Fetch-Site: a web page of another site cannot make this request")
    if origin is not None and origin != host:
        raise HttpError(403, f"Origin: {origin[:QUOTED_CHARS_MAX] or 'null'!r} is not allowed to make this request")
    # A name without a dot resolves on this machine or its network, never through an attacker's DNS.
    if _is_loopback(listens_at) and "." in host and host != listens_at and not _is_loopback(host):
        raise HttpError(403, f"Host: {host[:QUOTED_CHARS_MAX]!r} is not an allowed host name for {listens_at}")


def is_addressed_to_loopback(request: Request) -> bool:
    """Return whether the Host header is ``localhost`` or a loopback address, with a port."""
    return hosts.is_loopback(request.headers.get("host", ""))


def is_json(request: Request) -> bool:
    """Return whether the body is declared as JSON. A foreign page needs a CORS preflight to send such a request."""
    return request.headers.get("content-type", "").partition(";")[0].strip() == "application/json"


def _host(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
