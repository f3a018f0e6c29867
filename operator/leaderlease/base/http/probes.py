"""Builds the responses for the ``/livez`` and ``/readyz`` probes."""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final, NamedTuple

from leaderlease.base.http.messages import Request, Response, json_response, text_response

OK: Final = "ok"
"""The message reported for a check that passed."""


class Verdict(Enum):
    """The outcome of a readiness check. Only ``FAILED`` makes the process unready.

    Each value is the symbol that ``/readyz?verbose`` displays for the outcome.
    """

    PASSED = "+"
    FAILED = "-"
    WARNING = "!"
    NOTE = " "


class Check(NamedTuple):
    """The result of one readiness check, shown as a line in ``/readyz?verbose``."""

    name: str
    verdict: Verdict
    text: str = OK


def required(texts: Mapping[str, str]) -> list[Check]:
    """Build a readiness check from each name and message in ``texts``. A check passes only if its message is ``OK``."""
    return [Check(name, Verdict.PASSED if text == OK else Verdict.FAILED, text) for name, text in texts.items()]


def readiness(request: Request, checks: Sequence[Check]) -> Response:
    """Return a 200 response, or a 503 response that lists the failed checks. ``?verbose`` lists all checks."""
    failed = [check for check in checks if check.verdict is Verdict.FAILED]
    if "verbose" in request.query:
        lines = [f"[{check.verdict.value}] {check.name}: {check.text}" for check in checks]
    else:
        lines = [f"{check.name}: {check.text}" for check in failed] or [OK]
    return text_response(503 if failed else 200, "".join(f"{line}\n" for line in lines))


def ok(request: Request) -> Response:
    """Return a plain-text 200 response, for a probe that always succeeds."""
    return text_response(200, f"{OK}\n")


def ok_as_json(request: Request) -> Response:
    """Return a JSON 200 response, for a probe that always succeeds."""
    return json_response(200, {"status": OK})
