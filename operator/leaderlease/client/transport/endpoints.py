"""Parses the list of node endpoints that a client connects to."""

import os
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final, NamedTuple

from leaderlease.base.parsing import hosts
from leaderlease.base.parsing.hosts import bracketed
from leaderlease.base.parsing.values import (
    LIST_ITEMS_MAX,
    is_encodable,
    refuse,
    refuse_secret,
    split_list,
    split_phrases,
)
from leaderlease.client.transport import pod_directory
from leaderlease.errors import ConfigError

PORT_DEFAULT: Final = 7400
ENDPOINTS_VARIABLE: Final = "LEADERLEASE_ENDPOINTS"
ENDPOINTS_DEFAULT: Final = "127.0.0.1:7400"
ENDPOINTS_MAX: Final = 64
LIST_CHARS_MAX: Final = 1 << 20
"""Maximum length of an endpoint list given as a string, including white space."""
FORM: Final = f"host:port, for example {ENDPOINTS_DEFAULT}"


class Endpoint(NamedTuple):
    """A node's host name or IP address, and its port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"{bracketed(self.host)}:{self.port}"


def parse_endpoint(text: object, field: str = "endpoint") -> Endpoint:
    """Parse ``host``, ``host:port``, ``[v6]`` or ``[v6]:port``. The port defaults to 7400.

    Raises:
        ConfigError: ``text`` is not in one of these forms.
    """
    if not isinstance(text, str) or len(text) > LIST_CHARS_MAX or not is_encodable(text):
        refuse_secret(field, text, f"a string with {FORM}")
    return Endpoint(*hosts.parse_endpoint(text, field, PORT_DEFAULT))


def parse_endpoints(endpoints: str | Sequence[str] | None) -> tuple[Endpoint, ...]:
    """Parse a list of endpoints from a sequence or a string.

    If ``endpoints`` is None, ``LEADERLEASE_ENDPOINTS`` is used, or else the pod's directory, or 127.0.0.1:7400.

    Raises:
        ConfigError: An endpoint is invalid, or the list is empty or has more than ``ENDPOINTS_MAX`` entries.
    """
    if endpoints is None:
        own = os.environ.get(ENDPOINTS_VARIABLE, "").strip()
        endpoints = own or pod_directory.read(pod_directory.ENDPOINTS) or ENDPOINTS_DEFAULT
    found = _split(endpoints) if isinstance(endpoints, str) else _items(endpoints)
    parsed = tuple(dict.fromkeys(map(parse_endpoint, found)))
    if not parsed:
        raise ConfigError("endpoints: the list is empty; specify at least one host:port")
    if len(parsed) > ENDPOINTS_MAX:
        raise ConfigError(f"endpoints: the list has {len(parsed)} entries, but at most {ENDPOINTS_MAX} are allowed")
    return parsed


def advice_for(endpoints: Sequence[Endpoint]) -> str:
    """Return what to do if none of these endpoints answers."""
    if pod_directory.has_sidecar() and list(map(str, endpoints)) == [ENDPOINTS_DEFAULT]:
        return pod_directory.ADVICE
    return "check the address and make sure that the node is running"


def _items(values: object) -> list[object]:
    if isinstance(values, bytes | bytearray) or not isinstance(values, Iterable):
        refuse_secret("endpoints", values, "a string, or a list of strings")
    found = list(islice(values, LIST_ITEMS_MAX + 1))
    if len(found) > LIST_ITEMS_MAX:
        raise ConfigError(f"endpoints: the list is too long; at most {ENDPOINTS_MAX} entries are allowed")
    return found


def _split(text: str) -> list[str]:
    if len(text) > LIST_CHARS_MAX:
        refuse_secret("endpoints", text, f"a string of at most {LIST_CHARS_MAX} characters")
    if "@" in text or "?" in text:
        # Check this before splitting, because a password can contain separators.
        hosts.refuse_address("endpoints", text, f"{FORM}, without credentials or a query")
    for phrase in split_phrases(text):
        words = phrase.split()
        if len(words) > 1 and not all(":" in word for word in words):
            # Is "a 7400" a list of two hosts, or a host and its port?
            refuse("endpoint", phrase, f"{FORM}; in a space-separated list, each entry must include a port")
    return split_list(text)
