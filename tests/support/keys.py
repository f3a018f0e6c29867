"""Keys as applications have them, and those that every path must refuse with the same message."""

import pytest

from leaderlease.base.parsing.names import stored_name
from leaderlease.errors import ConfigError

TEXT_KEYS = (
    "ann+shop@example.org",
    "ann shop@example.org",
    "-1001234",
    "100%2F",
    "100/",
    "https://example.org/a?b=1#c",
    "a/verify",
    "..",
    "m\u00fcller",
    "mu\u0308ller",
    "\u202e<b>$(x)",
    "\U0001f511" * 128,
)
BAD_KEYS = ("", " a", "a\x1bb", "a\udcffb", "a" * 513, "\u00e9" * 257)


def refusal_of(name: str) -> str:
    with pytest.raises(ConfigError) as caught:
        stored_name(name)
    return str(caught.value)
