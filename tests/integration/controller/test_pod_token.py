"""Refreshing the operator's ServiceAccount token when reads of its file hang."""

import asyncio
import os
from datetime import datetime
from pathlib import Path

import pytest
import trustme
from kubernetes.aio.config import incluster_config

from leaderlease.controller.kube import apiserver


async def test_cached_token_is_used_when_a_read_of_the_token_file_hangs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    token, ca = tmp_path / "token", tmp_path / "ca.crt"
    token.write_text("first")
    trustme.CA().cert_pem.write_to_path(ca)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "1")
    monkeypatch.setattr(incluster_config, "SERVICE_TOKEN_FILENAME", str(token))
    monkeypatch.setattr(incluster_config, "SERVICE_CERT_FILENAME", str(ca))
    monkeypatch.setattr(apiserver, "POD_TOKEN_EVERY_S", 0)
    monkeypatch.setattr(apiserver, "POD_TOKEN_TIMEOUT_S", 0.01)
    always_due = property(lambda self: datetime.min, lambda self, value: None)  # noqa: DTZ901
    monkeypatch.setattr(incluster_config.InClusterConfigLoader, "token_expires_at", always_due, raising=False)
    configuration = await apiserver.load_configuration()
    renewal = configuration.refresh_api_key_hook
    token.unlink()
    os.mkfifo(token)
    assert await configuration.get_api_key_with_prefix("BearerToken") == "bearer first"
    await asyncio.to_thread(token.write_text, "second")
    await renewal._reader.wait(30)
    token.unlink()
    token.write_text("second")
    assert await configuration.get_api_key_with_prefix("BearerToken") == "bearer second"
    assert configuration.refresh_api_key_hook is renewal
