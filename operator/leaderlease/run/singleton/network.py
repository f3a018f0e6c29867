"""The kubelet's ``tcpSocket`` and ``httpGet`` actions. ``http.client`` would triple the CPU time of a probe."""

import os
import socket

from leaderlease.conventions.singleton import VARIABLE_ADDRESS
from leaderlease.run.singleton.isolation import ignore_image, ignore_openssl_configuration

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final

REDIRECTS_MAX: Final = 10
"""The kubelet's limit."""
LINE_BYTES_MAX: Final = 64 << 10


def connect(host: str, port: str) -> socket.socket:
    """Connect to a host, or to the pod's address if ``host`` is empty."""
    host = host or os.environ[VARIABLE_ADDRESS]
    if ":" not in host and not host.replace(".", "").isdigit():
        ignore_image()
    return socket.create_connection((host.encode(), int(port)))  # type: ignore[arg-type]  # text would load IDNA


def with_tls(connection: socket.socket, host: str, *protocols: str) -> socket.socket:
    """Begin TLS. Like the kubelet, accept any certificate."""
    ignore_openssl_configuration()
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if protocols:
        context.set_alpn_protocols(protocols)
    return context.wrap_socket(connection, server_hostname=host)


def authority_of(host: str, port: str) -> str:
    """Return a host and a port as a URL has them."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def get(scheme: str, host: str, port: str, target: str, headers: list[str]) -> str:
    """Send a request, and return why it has failed. Like the kubelet, follow redirects only on the same host."""
    host = host or os.environ[VARIABLE_ADDRESS]
    for _ in range(REDIRECTS_MAX):
        authority = authority_of(host, port)
        has_host = any(header.lower().startswith("host:") for header in headers)
        lines = [f"GET {target} HTTP/1.1", *([] if has_host else [f"Host: {authority}"]), *headers, "Connection: close"]
        status, location = _ask(scheme, host, port, "\r\n".join([*lines, "", ""]))
        if not 200 <= status < 400:
            return f"HTTP status {status}"
        if status < 300 or not location:
            return ""
        from urllib.parse import urljoin, urlsplit

        url = urlsplit(urljoin(f"{scheme}://{authority}{target}", location))
        if url.hostname != host.lower():
            return ""
        scheme, port = url.scheme, str(url.port or (443 if url.scheme == "https" else 80))
        target = (url.path or "/") + (f"?{url.query}" if url.query else "")
    return f"more than {REDIRECTS_MAX} redirects"


def _ask(scheme: str, host: str, port: str, request: str) -> tuple[int, str]:
    """Return the status and the ``Location`` of the response.

    Raises:
        ValueError: The response is not HTTP.
    """
    connection = connect(host, port)
    if scheme == "https":
        connection = with_tls(connection, host)
    with connection, connection.makefile("rb") as response:
        connection.sendall(request.encode())
        status, location = 100, ""
        while 100 <= status < 200:
            first = response.readline(LINE_BYTES_MAX)
            if not first.startswith(b"HTTP/"):
                raise ValueError(f"the response is not HTTP: {first[:40]!r}")
            status = int(first.partition(b" ")[2][:3])
            while line := response.readline(LINE_BYTES_MAX).strip():
                if line.lower().startswith(b"location:"):
                    location = os.fsdecode(line.partition(b":")[2].strip())
    return status, location
