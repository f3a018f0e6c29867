"""Requests and watches select a proxy by the same rules as kubectl."""

import os
import socket
from pathlib import Path
from typing import Any

import pytest

from integration.controller.kube.test_connection import kubeconfig
from integration.controller.test_secrets import SECRET, answering
from leaderlease.controller.kube.apiserver import Api, load_configuration
from leaderlease.controller.kube.proxy import proxy_for
from leaderlease.controller.kube.watches import session
from leaderlease.errors import ConfigError

PROXY = "http://proxy.test:3128"
OK = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"


@pytest.mark.parametrize(
    ("server", "no_proxy", "is_direct"),
    [
        ("10.96.0.1", "", False),
        ("10.96.0.1", "a.test, 10.96.0.0/12 ,b.test", True),
        ("10.96.0.1", "10.96.3.4/12", True),
        ("10.96.0.1", "10.244.0.0/16,fd00::/8,nonsense/8,,", False),
        ("10.96.0.1", "10.96.0.1", True),
        ("10.96.0.1", "10.96.0.1:443", True),
        ("10.96.0.1:6443", "10.96.0.1:443", False),
        ("10.96.0.1", ".0.1,96.0.1", False),
        ("10.96.0.1", "a.test,*", True),
        ("[fd00::1]:443", "fd00::/108", True),
        ("[fd00::1]:443", "FD00:0::1", True),
        ("[fd00::1]:443", "[fd00::1]:443", True),
        ("[fd00::1]:443", "[fd00::1]:80,10.0.0.0/8", False),
        ("api.corp.test", "corp.test", True),
        ("API.corp.test", ".Corp.test", True),
        ("api.corp.test", "*.corp.test:443", True),
        ("corp.test", "corp.test", True),
        ("corp.test", ".corp.test,*.corp.test", False),
        ("mycorp.test", "corp.test,0.0.0.0/0,:443", False),
        ("localhost:6443", "", True),
        ("127.0.0.2:6443", "", True),
        ("[::1]:6443", "", True),
    ],
)
def test_no_proxy_variable_follows_kubectl_matching_rules(server: str, no_proxy: str, is_direct: bool) -> None:
    found = proxy_for(f"https://{server}", {"HTTPS_PROXY": PROXY, "NO_PROXY": no_proxy})
    assert found == (None if is_direct else PROXY)


@pytest.mark.parametrize(
    ("environment", "proxy"),
    [
        ({"HTTP_PROXY": PROXY, "ALL_PROXY": PROXY}, None),
        ({"https_proxy": "proxy.test:3128"}, PROXY),
        ({"HTTPS_PROXY": PROXY, "https_proxy": "http://other.test"}, PROXY),
        ({"HTTPS_PROXY": "", "https_proxy": PROXY}, PROXY),
        ({"HTTPS_PROXY": PROXY, "no_proxy": "api.test"}, None),
    ],
)
def test_proxy_variables_have_same_precedence_as_in_kubectl(environment: dict[str, str], proxy: str | None) -> None:
    assert proxy_for("https://api.test", environment) == proxy


@pytest.fixture(autouse=True)
def only_this_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """Clear this machine's proxy settings, and resolve every host name to the loopback address."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda host, *rest, **more: resolve("127.0.0.1", *rest, **more))


@pytest.mark.parametrize(
    ("host", "no_proxy", "in_kubeconfig", "is_direct"),
    [
        ("api.corp.test", "", False, False),
        ("api.corp.test", "*.corp.test", False, True),
        ("127.0.0.1", "127.0.0.0/8", False, True),
        ("api.corp.test", "*", True, False),
    ],
    ids=["proxy", "domain", "CIDR", "proxy-url wins"],
)
async def test_requests_and_watches_use_the_same_proxy_settings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, host: str, no_proxy: str, in_kubeconfig: bool, is_direct: bool
) -> None:
    direct: list[bytes] = []
    proxied: list[bytes] = []
    async with answering(OK, direct) as port, answering(OK, proxied) as proxy_port:
        cluster: dict[str, Any] = {"server": f"http://{host}:{port}"}
        if in_kubeconfig:
            cluster["proxy-url"] = f"http://127.0.0.1:{proxy_port}"
        else:
            monkeypatch.setenv("HTTP_PROXY", f"http://127.0.0.1:{proxy_port}")
        monkeypatch.setenv("NO_PROXY", no_proxy)
        configuration = await load_configuration(kubeconfig(tmp_path / "kubeconfig", cluster))
        api, watches = Api(configuration), await session(configuration)
        try:
            await api.raw("/version")
            async with watches.aiohttp_session.get(watches.server):
                pass
        finally:
            await watches.aiohttp_session.close()
            await api.close()
    assert (len(direct), len(proxied)) == ((2, 0) if is_direct else (0, 2))


async def test_socks_proxy_is_rejected_at_startup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTPS_PROXY", f"socks5://me:{SECRET}@proxy.test:1080")
    with pytest.raises(ConfigError, match="NO_PROXY") as error:
        await load_configuration(kubeconfig(tmp_path / "kubeconfig", {"server": "https://api.test"}))
    assert SECRET not in str(error.value)
