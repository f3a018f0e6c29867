"""Keeps tokens and credentials out of the operator's answers, errors and log lines."""

import re
from typing import Final

HIDDEN: Final = "***"

_USER_IN_TEXT: Final = re.compile(r"(?<=://)\S*@")
_SCHEME: Final = re.compile(r"[a-zA-Z]+://")


def redact_text(text: str) -> str:
    """Return an error message without the user names and passwords of its URLs."""
    return _USER_IN_TEXT.sub(f"{HIDDEN}@", text)


def redact_url(value: str) -> str:
    """Return a URL without its user name, password and query. The URL may be invalid or incomplete."""
    found = _SCHEME.match(value)
    scheme = found[0] if found else ""
    rest, mark, query = value.removeprefix(scheme).partition("?")
    if "@" in query:
        # Either the password has a question mark, or the query has an at sign.
        return scheme + HIDDEN
    _, at, address = rest.rpartition("@")
    return scheme + (f"{HIDDEN}@" if at else "") + address + (f"?{HIDDEN}" if mark else "")
