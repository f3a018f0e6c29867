"""Assertions on errors. They check the code, and the fields and values mentioned, but not the wording.

Complete messages appear only in ``support/messages.py``, so rewording one takes two edits: there and in the product.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol

import pytest

from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import Failed
from support.apiserver import ApiError
from support.commands import Ran, is_one_sentence


class Reply(Protocol):
    """An HTTP response with a JSON body."""

    status: int

    @property
    def json(self) -> dict[str, object]:
        """The response body, parsed as JSON."""


Refusal = Ran | Failed | LeaderLeaseError | ApiError | Reply


def names(text: str, *what: str) -> None:
    """Assert that a message mentions each of the given strings, such as a field, value, address or limit."""
    missing = [one for one in what if one not in text]
    assert not missing, f"{missing} not found in: {text}"


def refused(error: Refusal, code: int | str, what: str | Sequence[str] = ()) -> None:
    """Assert that a request was rejected with the expected code and details.

    Args:
        error: A command's result, a response from a node, a sidecar or the API server, or a caught exception.
        code: The exit code, error code or HTTP status.
        what: The string or strings that the message must contain.
    """
    if isinstance(error, Ran):
        assert is_one_sentence(error.err), error.err
        found, text = error.code, error.err
    elif isinstance(error, Failed):
        found, text = error.code, error.text
    elif isinstance(error, LeaderLeaseError):
        found, text = error.code, str(error)
    elif isinstance(error, ApiError):
        found, text = error.status, error.message
    else:
        found, text = error.status, str(error.json["error"])
    assert found == code, text
    names(text, *([what] if isinstance(what, str) else what))


@contextmanager
def raises(error: type[Exception], *what: str) -> Iterator[pytest.ExceptionInfo[Exception]]:
    """Expect an exception of this class whose message contains each of the given strings."""
    with pytest.raises(error) as caught:
        yield caught
    names(str(caught.value), *what)
