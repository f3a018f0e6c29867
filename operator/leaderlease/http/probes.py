"""The responses of ``/livez`` and ``/readyz``."""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Final, NamedTuple

from leaderlease.http.messages import Request, Response, json_response, text_response

OK: Final = "ok"
"""The text of a check that has passed."""


class Verdict(Enum):
    """The result of a check, with its symbol in ``/readyz?verbose``. Only ``FAILED`` makes a process unready."""

    PASSED = "+"
    FAILED = "-"
    WARNING = "!"
    NOTE = " "


class Check(NamedTuple):
    """One line of ``/readyz?verbose``."""

    name: str
    verdict: Verdict
    text: str = OK


def required(texts: Mapping[str, str]) -> list[Check]:
    """Return one check for each name. It fails unless its text is ``OK``."""
    return [Check(name, Verdict.PASSED if text == OK else Verdict.FAILED, text) for name, text in texts.items()]


def readiness(request: Request, checks: Sequence[Check]) -> Response:
    """Answer 200, or 503 with the failed checks. With ``?verbose``, list all checks."""
    failed = [check for check in checks if check.verdict is Verdict.FAILED]
    if "verbose" in request.query:
        lines = [f"[{check.verdict.value}] {check.name}: {check.text}" for check in checks]
    else:
        lines = [f"{check.name}: {check.text}" for check in failed] or [OK]
    return text_response(503 if failed else 200, "".join(f"{line}\n" for line in lines))


def ok(request: Request) -> Response:
    """Answer a probe that has nothing to check."""
    return text_response(200, f"{OK}\n")


def ok_as_json(request: Request) -> Response:
    """Answer a probe that has nothing to check, in JSON."""
    return json_response(200, {"status": OK})
