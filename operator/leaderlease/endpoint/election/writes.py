"""Decides whether the write gate lets a request pass to the API server (L25, L26).

Whatever is not known to be harmless needs the lease. So a path that another server could read differently is exempt
from nothing.
"""

import re
from enum import Enum
from typing import Final
from urllib.parse import parse_qsl, unquote

from leaderlease.endpoint.election.records import silence_ends_ms
from leaderlease.endpoint.election.state import ClaimPhase, Context, State

LANDING_SHARE: Final = 8
"""The gate closes an eighth of the duration early, so that the API server can finish what it has received."""

_PLAIN_PATH: Final = re.compile(r"(/(?!\.\.?(/|$))[^/%?#;\\\x00-\x1f]+)+")
"""A decoded path without an empty segment, a dot segment, or a character that a proxy could take for syntax."""
_VERSION: Final = r"/(api|apis/[^/]+)/[^/]+"
_COLLECTION: Final = r"(/namespaces/[^/]+)?/[^/]+"
_LIST: Final = re.compile(_VERSION + _COLLECTION)
_OLD_WATCH: Final = re.compile(rf"{_VERSION}/watch{_COLLECTION}(/[^/]+)?")
_EVENTS: Final = re.compile(r"/(api|apis/events\.k8s\.io)/[^/]+/namespaces/[^/]+/events(/[^/]+)?")
_REVIEWS: Final = re.compile(rf"/apis/(authentication|authorization)\.k8s\.io/[^/]+{_COLLECTION}reviews")
_TOKEN: Final = re.compile(r"/api/v1/namespaces/[^/]+/serviceaccounts/[^/]+/token")


class Verdict(Enum):
    """What happens to a request."""

    EXEMPT = "passes at any time"
    IN_TERM = "passes until the open term ends"
    REFUSED = "is not sent"


def open_term(state: State, context: Context) -> int:
    """Return the term in which the program may write now, or 0 (L25)."""
    if state.claim is None or state.phase is not ClaimPhase.CLAIMED:
        return 0
    # L6 releases a lease that is still valid, and without a grace period.
    left_ms = min(context.remaining_ms, silence_ends_ms(state.claim) - context.now_ms)
    return state.claim.term if left_ms > state.claim.granted_ms / LANDING_SHARE else 0


def decide(method: str, target: str, *, is_upgrade: bool, exempt: tuple[str, ...], term: int) -> Verdict:
    """Return whether a request may pass (L26).

    Args:
        target: ``path?query``, exactly as the API server will get it.
        is_upgrade: Whether the request has the header ``Upgrade``. exec, attach and port-forward can be such a GET.
        exempt: Requests for these paths, and for those below them, always pass.
        term: The result of ``open_term``.
    """
    if method in ("GET", "HEAD") and not is_upgrade:
        return Verdict.EXEMPT
    path = path_of(target)
    is_listed = any(f"{path}/".startswith(f"{one}/") for one in exempt)
    if (is_listed or _is_harmless(method, path, target)) and _PLAIN_PATH.fullmatch(path):
        return Verdict.EXEMPT
    return Verdict.IN_TERM if term else Verdict.REFUSED


def path_of(target: str) -> str:
    """Return the path that the API server routes by: decoded once, even ``%2F``, and without a final slash."""
    return unquote(target.partition("?")[0]).removesuffix("/")


def _is_harmless(method: str, path: str, target: str) -> bool:
    if method == "GET":
        return _is_watch(path, target.partition("?")[2])
    if method == "POST" and (_REVIEWS.fullmatch(path) or _TOKEN.fullmatch(path)):
        return True
    return method in ("POST", "PUT", "PATCH") and bool(_EVENTS.fullmatch(path))


def _is_watch(path: str, query: str) -> bool:
    # The API server reads the first value, and only for a list: `pods/NAME/exec?watch=true` runs the command.
    watch = next((value for key, value in parse_qsl(query, keep_blank_values=True) if key == "watch"), "false")
    return bool(_OLD_WATCH.fullmatch(path) or (watch.lower() not in ("false", "0") and _LIST.fullmatch(path)))
