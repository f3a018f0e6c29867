"""The kernel's lookup of a listener (``sidecar/sock_diag.py``) never finds one for a closed port."""

import socket

import pytest

from leaderlease.sidecar import sock_diag
from leaderlease.sidecar.sock_diag import finds_listener
from support.prerequisites import require


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0", "::"])
def test_port_is_found_only_while_it_has_a_listener(host: str) -> None:
    require(host != "::" or socket.has_dualstack_ipv6(), "no IPv6")
    with socket.socket(socket.AF_INET6 if host == "::" else socket.AF_INET) as server:
        server.bind((host, 0))
        port = server.getsockname()[1]
        assert not finds_listener(port)
        server.listen()
        assert finds_listener(port)
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
        server.setblocking(True)
        with socket.create_connection(("127.0.0.1", port)), server.accept()[0]:
            server.close()
            assert not finds_listener(port)


def test_lookup_that_the_kernel_does_not_offer_finds_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sock_diag, "NETLINK_SOCK_DIAG", -1)
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert not finds_listener(server.getsockname()[1])
