"""What a test checks of an error: its code, and the field and the value that it names. The wording is free.

Whole sentences stand in ``support/messages.py`` alone, so that a text can be made better in two places: there, and
where the product says it.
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
    """An HTTP answer with a JSON body."""

    status: int

    @property
    def json(self) -> dict[str, object]:
        """The body."""


Refusal = Ran | Failed | LeaderLeaseError | ApiError | Reply


def names(text: str, *what: str) -> None:
    """Check that a text for people names each of these: a field, a value, an address, a limit."""
    missing = [one for one in what if one not in text]
    assert not missing, f"{missing} not found in: {text}"


def refused(error: Refusal, code: int | str, what: str | Sequence[str] = ()) -> None:
    """Check how something was refused.

    Args:
        error: What a command came to, the answer of a node, of a sidecar or of the API server, or a caught error.
        code: The exit code, the code of the error, or the status.
        what: What the text has to name; a single string is one name.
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
    """Expect an error of a class whose text names each of these."""
    with pytest.raises(error) as caught:
        yield caught
    names(str(caught.value), *what)
