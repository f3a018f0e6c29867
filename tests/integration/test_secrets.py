"""The errors of a connected client and of a starting node leak no token or key."""

import logging
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

import leaderlease
from leaderlease.errors import ConfigError
from support.fakenode import FakeNode, FakeQuorum
from support.refusals import raises
from unit.test_secrets import SECRET, everything_in


@pytest_asyncio.fixture
async def node() -> AsyncIterator[FakeNode]:
    quorum = FakeQuorum()
    yield await quorum.node()
    await quorum.close()


def _raise(error: Exception) -> str:
    raise error


@pytest.mark.parametrize(
    "token",
    [
        SECRET.encode,
        lambda: {"token": SECRET},
        lambda: _raise(ValueError(f"{SECRET} has expired")),
        lambda: _raise(OSError(f"{SECRET} has expired")),
        lambda: _raise(ConfigError(f"{SECRET} has expired")),
        Path(SECRET).read_text,
    ],
)
async def test_failing_token_callback_does_not_leak_secret(
    node: FakeNode, caplog: pytest.LogCaptureFixture, token: Callable[[], Any]
) -> None:
    caplog.set_level(logging.DEBUG, "leaderlease")
    with raises(leaderlease.ConnectionFailed, "token") as caught:
        await leaderlease.connect(node.endpoint, token=token).__aenter__()
    assert SECRET not in everything_in(caught.value) + caplog.text


async def test_error_for_invalid_jwks_does_not_leak_keys(node: FakeNode) -> None:
    """A key set can contain private keys by mistake."""
    async with leaderlease.connect(node.endpoint) as client:
        with raises(ConfigError, "jwks") as caught:
            await client.set_keys("issuer", "audience", {"d": SECRET})  # type: ignore[arg-type]
    assert SECRET not in everything_in(caught.value)
