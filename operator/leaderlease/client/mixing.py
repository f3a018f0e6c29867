"""Clear errors for a program that mixes the objects of the async and the blocking client."""

from typing import Final, NoReturn

from leaderlease.errors import ConfigError

ASYNC: Final = "the async client (leaderlease.connect)"
BLOCKING: Final = "the blocking client (leaderlease.blocking.connect)"


class WrongStatement(ConfigError, TypeError, AttributeError):
    """``with`` was used for ``async with``, or the reverse.

    Python would raise ``TypeError``. Frameworks choose the statement with ``hasattr``, which needs ``AttributeError``.
    """


class OfAsyncClient:
    """A context manager of the async client."""

    @property
    def __enter__(self) -> NoReturn:
        raise WrongStatement(
            f"this {type(self).__name__} belongs to {ASYNC}; use `async with`, or {BLOCKING} without an event loop"
        )


class OfBlockingClient:
    """A context manager of the blocking client."""

    @property
    def __aenter__(self) -> NoReturn:
        raise WrongStatement(f"this {type(self).__name__} belongs to {BLOCKING}; use `with`, or {ASYNC} in async code")


def refuse_blocking(field: str, value: object, remedy: str) -> None:
    """Raise ``ConfigError`` if an object of the blocking client was passed to the async one."""
    if isinstance(value, OfBlockingClient):
        raise ConfigError(f"{field}: belongs to {BLOCKING}, but this call needs {ASYNC}; {remedy}")


def refuse_async(field: str, value: object, remedy: str) -> None:
    """Raise ``ConfigError`` if an object of the async client was passed to the blocking one."""
    if isinstance(value, OfAsyncClient):
        raise ConfigError(f"{field}: belongs to {ASYNC}, but this call needs {BLOCKING}; {remedy}")
