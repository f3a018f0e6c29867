"""Refuses requests that a web page has made a browser send to the endpoint (L14).

The endpoint authenticates nobody. It listens only on loopback, but a forwarded port or a browser in the pod reaches it.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final

from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.messages import Refusal
from leaderlease.parsing.hosts import is_loopback
from leaderlease.parsing.values import shown

OWN_SITES: Final = ("none", "same-origin", "same-site")
AUTHORITIES_KEPT: Final = 4
"""For how many values of Host and Origin the result is kept. A program always sends the same one."""

_AUTHORITY: Final = re.compile(r"(?:\[([0-9a-f:.]+)\]|([0-9a-z.]+))(?::[0-9]{1,5})?")
_SCHEME: Final = re.compile(r"\Ahttps?://")


def check_sender(headers: Mapping[str, str]) -> Refusal | None:
    """Return a refusal if Host, Origin or Sec-Fetch-Site is foreign. The names in ``headers`` are in lowercase."""
    host, origin, site = headers.get("host"), headers.get("origin"), headers.get("sec-fetch-site")
    allowed = "it must name localhost or a loopback address"
    # After DNS rebinding, a page is its own origin, and only Host shows where it came from.
    if host is not None and not _is_loopback(host.lower()):
        return Refusal(Code.FOREIGN_ORIGIN, f"the header Host is {shown(host)}; {allowed}")
    # WebSocket libraries send an Origin too: the address that they connect to.
    if origin is not None and not _is_loopback(_SCHEME.sub("", origin.lower())):
        return Refusal(Code.FOREIGN_ORIGIN, f"the header Origin is {shown(origin)}; {allowed}")
    if site is not None and site.lower() not in OWN_SITES:
        message = f"the header Sec-Fetch-Site is {shown(site)}; it must be one of {', '.join(OWN_SITES)}"
        return Refusal(Code.FOREIGN_ORIGIN, message)
    return None


@lru_cache(maxsize=AUTHORITIES_KEPT)
def _is_loopback(authority: str) -> bool:
    found = _AUTHORITY.fullmatch(authority)
    return found is not None and is_loopback(f"{found[1] or found[2]}:0")
