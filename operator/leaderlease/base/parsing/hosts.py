"""Parses hosts and ports.

- A host name may not contain a separator, so that a list is never mistaken for one host. Further validation is left to
  the resolver, because a name can be in any alphabet, or a placeholder such as ``$(NODE_IP)`` in a manifest.
- An IPv6 address needs brackets, except where the port is mandatory.
- An error shows neither the credentials nor the query of a URL that was given as an address.
"""

import ipaddress
import re
from typing import Final, NoReturn

from leaderlease.base.parsing.values import refuse
from leaderlease.errors import HIDDEN, conceal

HOST_CHARS_MAX: Final = 253
PORT_MAX: Final = 65_535
EXAMPLE: Final = "127.0.0.1:7400"
NOT_IN_HOSTS: Final = frozenset(' ,;|=/@?[]"')

_SCHEME: Final = re.compile(r"\s*[a-z]{1,10}://")


def without_credentials(text: str) -> str:
    """Redact the credentials and the query from an address, a URL or a list of them, for error messages.

    A password can contain any separator, so this hides everything before the last ``@``.
    """
    scheme = found[0] if (found := _SCHEME.match(text)) else ""
    credentials, at, rest = text.removeprefix(scheme).rpartition("@")
    if "?" in credentials:
        # The @ is in a query, or the ? in a password: either side of it can be secret.
        return f"{scheme}{HIDDEN}"
    place, query, _ = rest.partition("?")
    return f"{scheme}{at and HIDDEN + at}{place}{query and query + HIDDEN}"


def refuse_address(field: str, text: str, allowed: str) -> NoReturn:
    """Raise ``ConfigError`` for an invalid address or URL, with credentials and query redacted."""
    refuse(field, without_credentials(text), allowed)


def parse_address(text: str, field: str) -> tuple[str, int]:
    """Split ``host:port`` or ``[v6]:port``. Port 0 means any free port.

    Raises:
        ConfigError: The text has neither form. The other functions here also raise it for invalid input.
    """
    host, colon, port = text.strip().rpartition(":")
    host = host[1:-1] if host[:1] == "[" and host[-1:] == "]" else host
    if not colon or not is_port(port) or not is_host(host):
        refuse_address(field, text, f"host:port, for example {EXAMPLE}")
    return host, int(port)


def parse_listen(text: str, field: str) -> tuple[str, int]:
    """Parse a listen address into a host and a port. An empty host or ``*`` means all local addresses."""
    host, colon, port = text.strip().rpartition(":")
    if colon and host in ("", "*") and is_port(port):
        return "", int(port)
    return parse_address(text, field)


def parse_endpoint(text: str, field: str, port: int) -> tuple[str, int]:
    """Parse a remote address of the form ``host[:port]`` into a host and a port.

    Args:
        port: The default port.
    """
    value = text.strip()
    inside, _, behind = value.rpartition("]")
    if inside.startswith("[") != (":" in inside) or behind.count(":") > 1:
        # Without brackets, the last group of an IPv6 address could be mistaken for a port.
        refuse_address(field, text, f"host:port or [v6-address]:port, for example {EXAMPLE}")
    found = parse_address(value if ":" in behind else f"{value}:{port}", field)
    if not found[1]:
        refuse(field, text, f"host:port with a port from 1 to {PORT_MAX}")
    return found


def bracketed(host: str) -> str:
    """Return ``host`` as it is written before a port or in a URL: an IPv6 address gets brackets."""
    return f"[{host}]" if ":" in host else host


def is_host(text: str) -> bool:
    """Return whether ``text`` is a valid host name or IP address."""
    if ":" in text:
        try:
            ipaddress.IPv6Address(text)
        except ValueError:
            return False
        return True
    is_one_word = text.isprintable() and NOT_IN_HOSTS.isdisjoint(text) and text not in ("", "*")
    # A token in place of a host must reach neither a name server nor a log.
    return is_one_word and len(text.removesuffix(".")) <= HOST_CHARS_MAX and conceal(text) == text


def is_loopback(address: str) -> bool:
    """Return whether the host in ``host:port`` is a loopback address or ``localhost``."""
    host = address.rpartition(":")[0].strip("[]")
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def is_unspecified(host: str) -> bool:
    """Return whether a host is empty, ``0.0.0.0`` or ``::``, and so names no particular address."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return not host


def is_port(text: str) -> bool:
    """Return whether ``text`` is a port number. 0 counts as one."""
    return text.isascii() and text.isdigit() and len(text) <= 5 and int(text) <= PORT_MAX
