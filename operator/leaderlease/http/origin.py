"""Checks the origin of HTTP requests to prevent cross-site request forgery.

The sidecar uses ``check_origin``, which accepts all non-browser clients and pages served from this machine. Nodes apply
a stricter check to membership changes, requiring both ``is_addressed_to_loopback`` and ``is_json``.
"""

from typing import Final
from urllib.parse import urlsplit

from leaderlease.http.messages import QUOTED_CHARS_MAX, HttpError, Request
from leaderlease.parsing import hosts

BROWSER_HEADERS: Final = ("origin", "referer", "sec-fetch-site")
"""Headers that identify a request as coming from a browser.

Browsers send Origin with every POST, and a page cannot remove it. Other clients send none of these headers.
"""


def check_origin(request: Request, listens_at: str) -> None:
    """Reject cross-site browser requests and DNS rebinding attempts with status 403.

    Non-browser clients may use any host name, such as an alias or a proxy's name. Browsers may use any host name only
    if the server listens on a non-loopback address.
    """
    if not any(name in request.headers for name in BROWSER_HEADERS):
        return
    origin = _host(request.headers["origin"]) if "origin" in request.headers else None
    if origin is not None and _is_loopback(origin):
        # The page is served from this machine. Browsers treat localhost and 127.0.0.1 as different sites.
        return
    host = _host("//" + request.headers.get("host", ""))
    if request.headers.get("sec-fetch-site", "") == "cross-site":
        raise HttpError(403, "Sec-Fetch-Site: cross-site requests are not allowed")
    if origin is not None and origin != host:
        raise HttpError(403, f"Origin: {origin[:QUOTED_CHARS_MAX] or 'null'!r} is not allowed to make this request")
    # A name without a dot resolves on this machine or its network, never through an attacker's DNS.
    if _is_loopback(listens_at) and "." in host and host != listens_at and not _is_loopback(host):
        raise HttpError(403, f"Host: {host[:QUOTED_CHARS_MAX]!r} is not an allowed host name for {listens_at}")


def is_addressed_to_loopback(request: Request) -> bool:
    """Return whether the Host header is ``localhost`` or a loopback address, with a port."""
    return hosts.is_loopback(request.headers.get("host", ""))


def is_json(request: Request) -> bool:
    """Return whether the Content-Type is JSON, which a cross-origin page cannot send without a CORS preflight."""
    return request.headers.get("content-type", "").partition(";")[0].strip() == "application/json"


def _host(url: str) -> str:
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def _is_loopback(host: str) -> bool:
    return hosts.is_loopback(f"{host}:0") or host.endswith(".localhost")
