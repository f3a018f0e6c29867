"""Lists, writes and watches connect to the API server with the settings from the kubeconfig."""

import json
import re
import ssl
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from aiohttp import web

from leaderlease.controller.kube.apiserver import Api, load_configuration, tls_context
from leaderlease.controller.kube.resource import LEADER_LEASE
from leaderlease.controller.kube.watches import session
from leaderlease.errors import ConfigError
from support.issuer import Authority
from support.kubeconfig import kubeconfig
from support.refusals import refused

NAME = "api.internal.example"
NUMBERED = """
import json, pathlib, sys
path = pathlib.Path(sys.argv[1])
number = int(path.read_text()) + 1 if path.exists() else 1
path.write_text(str(number))
status = {"token": f"token-{number}", "expirationTimestamp": "2020-01-01T00:00:00Z"}
print(json.dumps({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status}))
"""
"""A credential plugin that returns a new, already expired token on every call."""


async def test_strict_x509_checks_are_disabled_but_certificate_is_still_verified(tmp_path: Path) -> None:
    """The CA certificates of old clusters lack key identifiers, which the strict checks require."""
    context = tls_context(await load_configuration(kubeconfig(tmp_path / "kubeconfig")))
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT
    assert context.verify_mode is ssl.CERT_REQUIRED
    assert context.check_hostname


class Server:
    """An HTTPS server with a certificate for ``NAME`` that records the token of each request."""

    def __init__(self, authority: Authority, folder: Path) -> None:
        self.tokens: list[str] = []
        self.port = 0
        spec = {"commonName": NAME, "dnsNames": [NAME], "usages": ["server auth", "digital signature"]}
        pair = authority.issue({**spec, "privateKey": {"algorithm": "ECDSA"}})
        for name, pem in zip(("tls.crt", "tls.key"), pair, strict=True):
            (folder / name).write_bytes(pem)
        self._context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        self._context.load_cert_chain(folder / "tls.crt", folder / "tls.key")
        app = web.Application()
        app.router.add_get("/{path:.*}", self._answer)
        self.runner = web.AppRunner(app)

    async def start(self) -> None:
        """Start accepting connections."""
        await self.runner.setup()
        await web.TCPSite(self.runner, "127.0.0.1", 0, ssl_context=self._context).start()
        self.port = int(self.runner.addresses[0][1])

    async def _answer(self, request: web.Request) -> web.Response:
        self.tokens.append(request.headers.get("Authorization", ""))
        return web.json_response({"items": [], "metadata": {"resourceVersion": "1"}})


@pytest_asyncio.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    """A running server whose CA certificate is in ``ca.crt``."""
    authority = Authority("api")
    (tmp_path / "ca.crt").write_bytes(authority.pem)
    made = Server(authority, tmp_path)
    await made.start()
    yield made
    await made.runner.cleanup()


async def test_watches_and_lists_use_tls_server_name_and_refresh_exec_tokens(server: Server, tmp_path: Path) -> None:
    cluster = {"server": f"https://127.0.0.1:{server.port}", "tls-server-name": NAME}
    cluster["certificate-authority"] = str(tmp_path / "ca.crt")
    program = {"command": sys.executable, "args": ["-c", NUMBERED, str(tmp_path / "number")]}
    user = {"exec": {"apiVersion": "client.authentication.k8s.io/v1", **program}}
    configuration = await load_configuration(kubeconfig(tmp_path / "kubeconfig", cluster, user))
    api, watches = Api(configuration), await session(configuration)
    try:
        await api.list(LEADER_LEASE)
        for _ in range(2):
            async with watches.aiohttp_session.get(f"{watches.server}{LEADER_LEASE.path()}") as answer:
                assert answer.status == 200
        assert server.tokens == ["Bearer token-2", "Bearer token-3", "Bearer token-4"]
    finally:
        await watches.aiohttp_session.close()
        await api.close()


async def test_watches_use_the_proxy_from_kubeconfig(tmp_path: Path) -> None:
    path = kubeconfig(tmp_path / "kubeconfig", {"proxy-url": "http://127.0.0.1:2"})
    watches = await session(await load_configuration(path))
    try:
        assert str(watches.aiohttp_session._default_proxy) == "http://127.0.0.1:2"
    finally:
        await watches.aiohttp_session.close()


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"- a",
        b"a: [",
        b"a: \xff",
        json.dumps({"clusters": None, "contexts": None, "users": None, "current-context": "x"}).encode(),
        {"certificate-authority-data": "x"},
        {"certificate-authority-data": "aGVsbG8="},
        {"certificate-authority": "/nonexistent"},
        {"server": 5},
        "apiVersion: v1\nkind: Config\n".encode("utf-16"),
    ],
    ids=[
        "empty",
        "a list",
        "not YAML",
        "not UTF-8",
        "null lists",
        "not base64",
        "no certificate",
        "no file",
        "not text",
        "written by PowerShell",
    ],
)
async def test_invalid_kubeconfig_is_rejected_with_its_path_in_the_error(tmp_path: Path, content: Any) -> None:
    path = tmp_path / "kubeconfig"
    if isinstance(content, bytes):
        path.write_bytes(content)
    else:
        kubeconfig(path, content)
    with pytest.raises(ConfigError) as error:
        await load_configuration(str(path))
    refused(error.value, "invalid", ("kubeconfig", str(path)))
    assert not re.search(r"NoneType|codec", str(error.value)), "raw Python errors do not explain the cause"
