"""Tests for reloading certificates that are renewed while a process is running (``base/net/tls_reload.py``)."""

import asyncio
import logging
import ssl
from pathlib import Path

import pytest
import trustme

from leaderlease.base.net import tls
from leaderlease.base.net.tls_dial import dial_options
from leaderlease.base.net.tls_reload import ClientTls, Reloader
from leaderlease.errors import ConfigError
from support.certificates import issue_files, write
from support.refusals import names, raises


async def dial(authority: trustme.CA, home: Path, context: ssl.SSLContext, *, require_client: bool = False) -> bool:
    """Return whether a client with ``context`` can connect to a server whose certificate is from this CA."""
    cert, key, ca = issue_files(authority, home / "node")

    async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"hello\n")
        writer.close()

    server = tls.server_context(cert, key, ca, require_client=require_client)
    async with await asyncio.start_server(greet, "127.0.0.1", 0, ssl=server) as listening:
        port = listening.sockets[0].getsockname()[1]
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", port, **dial_options(context, "127.0.0.1"))
            said = await reader.readline()
            writer.close()
            await writer.wait_closed()
        except ssl.SSLError, ConnectionError:
            return False
        return said == b"hello\n"


async def test_new_ca_is_trusted_without_restart(tmp_path: Path) -> None:
    """The old CA stays trusted too, because the nodes switch certificates one at a time."""
    old, new = trustme.CA(), trustme.CA()
    authority = ClientTls(None, None, write(tmp_path / "ca.crt", old.cert_pem.bytes()))
    assert await dial(old, tmp_path, authority.context)
    assert not await dial(new, tmp_path, authority.context)
    assert authority.poll() is False
    write(tmp_path / "ca.crt", new.cert_pem.bytes())
    assert authority.poll() is True
    assert await dial(new, tmp_path, authority.context)
    assert await dial(old, tmp_path, authority.context)


async def test_client_presents_renewed_certificate_after_reload(tmp_path: Path) -> None:
    old, new = trustme.CA(), trustme.CA()
    authority = ClientTls(*issue_files(old, tmp_path, "sidecar.example"))
    issue_files(new, tmp_path, "sidecar.example")
    assert authority.poll() is True
    assert await dial(new, tmp_path, authority.context, require_client=True)


async def test_corrupt_ca_file_is_not_reloaded(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The error is logged only once. At startup, the same file raises ``ConfigError``."""
    old = trustme.CA()
    path = write(tmp_path / "ca.crt", old.cert_pem.bytes())
    authority = ClientTls(None, None, path)
    write(path, b"no certificate")
    assert (authority.poll(), authority.poll()) == (False, False)
    (record,) = caplog.records
    names(record.message, f"--tls-ca {path}")
    assert await dial(old, tmp_path, authority.context)
    with raises(ConfigError, f"--tls-ca {path}"):
        ClientTls(None, None, path)


async def _serial(port: int, context: ssl.SSLContext) -> str:
    _, writer = await asyncio.open_connection("127.0.0.1", port, **dial_options(context, "127.0.0.1"))
    shown = writer.get_extra_info("ssl_object").getpeercert()["serialNumber"]
    writer.close()
    await writer.wait_closed()
    return str(shown)


async def test_reloading_the_certificate_does_not_close_existing_connections(tmp_path: Path) -> None:
    """A certificate renewal must not close connections, because holders could lose their leases."""
    authority = trustme.CA()
    files = issue_files(authority, tmp_path)
    server = tls.server_context(*files, require_client=False)
    dial = tls.client_context(None, None, files[2])
    files_in_use = Reloader(files, (server,))

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            writer.write(line)
        writer.close()

    async with await asyncio.start_server(echo, "127.0.0.1", 0, ssl=server) as listening:
        port = listening.sockets[0].getsockname()[1]
        reader, writer = await asyncio.open_connection("127.0.0.1", port, **dial_options(dial, "127.0.0.1"))
        before = await _serial(port, dial)
        assert not files_in_use.poll(), "nothing has changed"
        issue_files(authority, tmp_path)
        assert files_in_use.poll()
        assert await _serial(port, dial) != before
        writer.write(b"still here\n")
        assert await reader.readline() == b"still here\n"
        writer.close()
        await writer.wait_closed()


def test_reload_is_skipped_until_certificate_files_are_valid_again(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Polling the same invalid files again does not log the error a second time."""
    authority = trustme.CA()
    files = issue_files(authority, tmp_path)
    files_in_use = Reloader(files, (tls.server_context(*files, require_client=True),))
    whole = files[0].read_bytes()
    files[0].write_bytes(whole[:100])
    with caplog.at_level(logging.ERROR):
        assert not files_in_use.poll()
        assert not files_in_use.poll()
    (record,) = caplog.records
    names(record.message, str(files[0]))
    files[1].unlink()
    assert not files_in_use.poll()
    issue_files(authority, tmp_path)
    assert files_in_use.poll()
    assert files_in_use.reloads == 1
