"""Clear errors for a program that mixes the objects of the async and the blocking client."""

from typing import Final

from leaderlease.errors import ConfigError

ASYNC: Final = "the async client (leaderlease.connect)"
BLOCKING: Final = "the blocking client (leaderlease.blocking.connect)"


class OfAsyncClient:
    """An object of the async client."""


class OfBlockingClient:
    """An object of the blocking client."""


def refuse_blocking(field: str, value: object, remedy: str) -> None:
    """Raise ``ConfigError`` if an object of the blocking client was passed to the async one."""
    if isinstance(value, OfBlockingClient):
        raise ConfigError(f"{field}: belongs to {BLOCKING}, but this call needs {ASYNC}; {remedy}")


def refuse_async(field: str, value: object, remedy: str) -> None:
    """Raise ``ConfigError`` if an object of the async client was passed to the blocking one."""
    if isinstance(value, OfAsyncClient):
        raise ConfigError(f"{field}: belongs to {ASYNC}, but this call needs {BLOCKING}; {remedy}")
