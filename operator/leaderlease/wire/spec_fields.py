"""Field types for lease declarations. The fields themselves are defined in ``wire/spec.py``."""

from typing import NamedTuple

from leaderlease.base.parsing.times import format_duration, format_range, parse_span
from leaderlease.base.parsing.values import refuse
from leaderlease.errors import ConfigError


class TimeField(NamedTuple):
    """A duration field whose value is either 0 (the default) or between ``least_ms`` and ``most_ms``.

    Attributes:
        name: The SDK argument name. The command-line flag uses hyphens instead of underscores.
        summary: The flag's help text.
        is_empty_zero: Whether an empty string is parsed as 0.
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
        """The default value, as a duration string."""
        return "0s"

    def parse(self, value: object, label: str) -> int:
        """Parse a user-supplied duration and return it in milliseconds.

        Raises:
            ConfigError: The value is invalid. The message refers to the field as ``label``.
        """
        if self.is_empty_zero and value == "":
            return 0
        return parse_span(value, label, self.least_ms, self.most_ms)

    def check(self, value_ms: int) -> None:
        """Raise ``ConfigError`` if ``value_ms`` is neither 0 nor within this field's bounds."""
        if not value_ms or self.least_ms <= value_ms <= self.most_ms:
            return
        if self.least_ms > 1:
            allowed = f"0, or from {format_range(self.least_ms, self.most_ms)}"
        else:
            allowed = f"from 0 to {format_duration(self.most_ms)}"
        raise ConfigError(f"{self.name}: invalid value {value_ms}ms: must be {allowed}")

    def format(self, value_ms: int) -> str:
        """Format a value in milliseconds as a human-readable duration."""
        return format_duration(value_ms)


class ChoiceField(NamedTuple):
    """A field whose value must be one of the ``allowed`` strings. See ``TimeField`` for ``name`` and ``summary``."""

    name: str
    allowed: tuple[str, ...]
    summary: str

    @property
    def attribute(self) -> str:
        """The name of the field in ``Spec``."""
        return self.name

    @property
    def default(self) -> str:
        """The default value, which is the first entry in ``allowed``."""
        return self.allowed[0]

    def check(self, value: str) -> None:
        """Raise ``ConfigError`` if ``value`` is not one of the allowed choices."""
        if value not in self.allowed:
            refuse(self.name, value, f"one of {', '.join(self.allowed)}")

    def format(self, value: str) -> str:
        """Return the value unchanged, because a choice needs no formatting for display."""
        return value


Field = TimeField | ChoiceField
