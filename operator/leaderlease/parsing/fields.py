"""The kinds of field that a declaration has. ``wire/spec.py`` defines the fields."""

from typing import NamedTuple

from leaderlease.errors import ConfigError
from leaderlease.parsing.times import format_duration, format_range, parse_span


class TimeField(NamedTuple):
    """A time that is 0, which is its default, or lies within bounds.

    Attributes:
        name: The name of the SDK argument. The flag has hyphens instead of underscores.
        summary: The help text of the flag.
        is_empty_zero: An empty text means 0.
    """

    name: str
    least_ms: int
    most_ms: int
    summary: str
    is_empty_zero: bool = False

    @property
    def attribute(self) -> str:
        """The name of the field in ``Spec``."""
        return f"{self.name}_ms"

    @property
    def default(self) -> str:
        """The default, as users write it."""
        return "0s"

    def parse(self, value: object, label: str) -> int:
        """Return a time that a user wrote, in milliseconds.

        Raises:
            ConfigError: The value is invalid. The message calls the field ``label``.
        """
        if self.is_empty_zero and value == "":
            return 0
        return parse_span(value, label, self.least_ms, self.most_ms)

    def check(self, value_ms: int) -> None:
        """Raise ``ConfigError`` if a value of ``Spec`` is out of bounds."""
        if not value_ms or self.least_ms <= value_ms <= self.most_ms:
            return
        if self.least_ms > 1:
            allowed = f"0, or from {format_range(self.least_ms, self.most_ms)}"
        else:
            allowed = f"from 0 to {format_duration(self.most_ms)}"
        raise ConfigError(f"{self.name}: {value_ms} ms must be {allowed}")

    def format(self, value_ms: int) -> str:
        """Return a value of ``Spec`` as users write it."""
        return format_duration(value_ms)


class ChoiceField(NamedTuple):
    """One word from a list. ``name`` and ``summary`` are as in ``TimeField``."""

    name: str
    allowed: tuple[str, ...]
    summary: str

    @property
    def attribute(self) -> str:
        """The name of the field in ``Spec``."""
        return self.name

    @property
    def default(self) -> str:
        """The first allowed word."""
        return self.allowed[0]

    def check(self, value: str) -> None:
        """Raise ``ConfigError`` if a value of ``Spec`` is not allowed."""
        if value not in self.allowed:
            raise ConfigError(f"{self.name}: {value!r} must be one of {', '.join(self.allowed)}")

    def format(self, value: str) -> str:
        """Return a value of ``Spec`` as users write it."""
        return value


Field = TimeField | ChoiceField
