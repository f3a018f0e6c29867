"""The operator's responses, errors and logs do not leak tokens or URL credentials."""

import asyncio
import base64
import contextlib
import logging
import traceback
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import aiohttp
import pytest

from leaderlease.controller.injection.webhook import Webhook, WebhookSettings
from leaderlease.controller.kube.apiserver import Api, ApiError, load_configuration
from leaderlease.controller.kube.resource import LEADER_LEASE
from leaderlease.controller.kube.watches import session
from leaderlease.controller.metrics import Metrics
from leaderlease.errors import ConfigError, conceal
from support.kubeconfig import kubeconfig

SECRET = "hunter2hunter2"
BASIC = base64.b64encode(f"me:{SECRET}".encode()).decode()


@contextlib.asynccontextmanager
async def answering(answer: bytes, heads: list[bytes]) -> AsyncIterator[int]:
    """Run a server that records each request and sends a fixed response. Yield its port."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(answer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]


@pytest.mark.parametrize("fault", ["refuses", "is down", "has a bad port"])
async def test_proxy_errors_do_not_leak_credentials(tmp_path: Path, fault: str) -> None:
    """kopf logs the repr of an error, or its traceback."""
    async with answering(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n", []) as port:
        at = {"refuses": port, "is down": 1, "has a bad port": "port"}[fault]
        path = kubeconfig(
            tmp_path / "kubeconfig", {"proxy-url": f"http://me:{SECRET}@127.0.0.1:{at}"}, {"token": SECRET}
        )
        configuration = await load_configuration(path)
        api, watches = Api(configuration), await session(configuration)
        try:
            with pytest.raises(ApiError) as listing:
                await api.list(LEADER_LEASE)
            shown = "".join(traceback.format_exception(listing.value))
            if fault != "has a bad port":  # watches start only after a list has succeeded
                with pytest.raises(aiohttp.ClientError) as watching:
                    await watches.aiohttp_session.get(watches.server)
                shown += repr(watching.value) + "".join(traceback.format_exception(watching.value))
        finally:
            await watches.aiohttp_session.close()
            await api.close()
    assert SECRET not in shown
    assert BASIC not in shown


async def test_watch_requests_send_credentials_in_a_header_instead_of_the_url(tmp_path: Path) -> None:
    """kopf logs the URL of each failed request."""
    heads: list[bytes] = []
    async with answering(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", heads) as port:
        path = kubeconfig(tmp_path / "kubeconfig", {"server": f"http://me:{SECRET}@127.0.0.1:{port}"}, {})
        watches = await session(await load_configuration(path))
        async with watches.aiohttp_session as client, client.get(watches.server):
            pass
    assert SECRET not in watches.server
    assert f"Basic {BASIC}".encode() in heads[0]


@pytest.mark.parametrize(
    "line", [f'token: "{SECRET}', f"token: *{SECRET}", f"token: !{SECRET} x", f"token: {SECRET}: x"]
)
async def test_kubeconfig_yaml_error_does_not_leak_file_content(tmp_path: Path, line: str) -> None:
    path = tmp_path / "kubeconfig"
    path.write_text(f"users:\n- user:\n    {line}\n")
    with pytest.raises(ConfigError, match=r"line [34]") as error:
        await load_configuration(str(path))
    assert SECRET not in str(error.value)


@pytest.mark.parametrize("repeats", [3, 1_000], ids=["token", "whole file"])
async def test_secret_passed_as_kubeconfig_path_is_not_shown_in_error(repeats: int) -> None:
    with pytest.raises(ConfigError, match="--kubeconfig") as error:
        await load_configuration(SECRET * repeats)
    assert SECRET not in str(error.value)


async def test_deeply_nested_kubeconfig_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    path.write_text("[\n" * 5_000 + "]" * 5_000)
    with pytest.raises(ConfigError, match="not a kubeconfig"):
        await load_configuration(str(path))


BROKEN_REVIEW = b'{"request": {"object": "%s\xff"}}' % SECRET.encode()


@pytest.mark.parametrize(
    "rest",
    [
        b"Content-Length: %d\r\n\r\n%s" % (len(BROKEN_REVIEW), BROKEN_REVIEW),
        b"Authorization : Bearer %s\r\n\r\n" % SECRET.encode(),
        b"Authorization: Bearer %s\r\n\r\n" % (SECRET.encode() * 2_000),
    ],
    ids=["not UTF-8", "bad header", "long header"],
)
async def test_webhook_does_not_log_secrets_from_malformed_request(
    rest: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    """The operator filters its log through ``conceal``. A malformed header is echoed only to its sender."""
    caplog.set_level(logging.DEBUG)
    plain = SimpleNamespace(context=None, run=asyncio.Event().wait)
    webhook = Webhook(WebhookSettings(image="agent"), cast(Any, plain), api=None, targets=None, metrics=Metrics())
    await webhook.start("127.0.0.1", 0)
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", webhook.port)
        writer.write(b"POST /mutate HTTP/1.1\r\nHost: a\r\nConnection: close\r\n" + rest)
        answer = (await asyncio.wait_for(reader.read(), 30)).decode()
        writer.close()
    finally:
        await webhook.stop()
    assert answer.split()[1] == "400"
    assert SECRET not in conceal(caplog.text)
    assert BROKEN_REVIEW not in rest or SECRET not in answer
