"""Selects the proxy for API server connections from environment variables, following the same rules as kubectl.

Source: the ``httpproxy`` package in golang.org/x/net, which client-go uses.
"""

import contextlib
from collections.abc import Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Final
from urllib.parse import urlsplit

PORTS: Final = {"http": 80, "https": 443}


def proxy_for(server: str, environment: Mapping[str, str]) -> str | None:
    """Return the proxy URL to use for ``server``, or None to connect directly.

    ``HTTPS_PROXY`` applies to https URLs, and ``HTTP_PROXY`` to http URLs. Uppercase variables take precedence over
    lowercase variables. Loopback addresses are never proxied.
    """
    try:
        url = urlsplit(server)
        host, port = url.hostname or "", url.port or PORTS[url.scheme]
    except ValueError, KeyError:
        return None  # the first request reports the invalid URL
    proxy = _variable(environment, f"{url.scheme}_proxy")
    address = _address(host)
    if not proxy or host == "localhost" or (address is not None and address.is_loopback):
        return None
    if any(_matches(entry.strip(), host, port) for entry in _variable(environment, "no_proxy").lower().split(",")):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _variable(environment: Mapping[str, str], name: str) -> str:
    return environment.get(name.upper()) or environment.get(name, "")


def _address(text: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(text)
    except ValueError:
        return None
    return (address.ipv4_mapped if isinstance(address, IPv6Address) else None) or address


def _matches(entry: str, host: str, port: int) -> bool:
    """Return whether a ``NO_PROXY`` entry matches the given host and port. Host names are not resolved."""
    if entry == "*":
        return True
    address = _address(host)
    if "/" in entry:
        with contextlib.suppress(ValueError):
            return address is not None and address in ip_network(entry, strict=False)
        return False
    if ":" in entry and _address(entry) is None:
        entry, _, wanted = entry.rpartition(":")
        if wanted not in ("", str(port)):
            return False
    if address is not None:
        return address == _address(entry.strip("[]"))
    if entry.startswith((".", "*.")):
        return host.endswith(entry.removeprefix("*"))
    return bool(entry) and (host == entry or host.endswith(f".{entry}"))
