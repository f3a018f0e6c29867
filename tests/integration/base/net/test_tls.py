"""Tests for mutual TLS over real loopback connections, and for the error messages about invalid TLS files."""

import asyncio
import datetime
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
import trustme
import uvloop
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from leaderlease.base.net import tls
from leaderlease.base.net.tls_dial import dial_options
from leaderlease.base.net.tls_reload import ClientTls
from leaderlease.errors import ConfigError, RemoteProtocolError
from leaderlease.paxos.messages import Ping
from leaderlease.wire.codec import PEER
from support.refusals import raises

SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
DNS_NAME = "localhost"
LOOPBACK = "127.0.0.1"


class Pair(NamedTuple):
    """The paths of a certificate file and its private key file."""

    cert: Path
    key: Path


class Authority:
    """A CA that writes the certificates it issues to a directory."""

    def __init__(self, folder: Path, name: str) -> None:
        self._folder = folder
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        builder = self._builder(self._name, self._key).add_extension(x509.BasicConstraints(True, None), critical=True)
        self.ca = folder / f"{name}.pem"
        self.ca.write_bytes(self._sign(builder))

    def issue(self, name: str, *dns_names: str, usages: tuple[x509.ObjectIdentifier, ...] = (SERVER, CLIENT)) -> Pair:
        """Issue a certificate for the given DNS names, and write the certificate and its key to files."""
        key = ec.generate_private_key(ec.SECP256R1())
        builder = self._builder(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]), key)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        if dns_names:
            names = x509.SubjectAlternativeName([x509.DNSName(dns_name) for dns_name in dns_names])
            builder = builder.add_extension(names, critical=False)
        pair = Pair(self._folder / f"{name}.crt", self._folder / f"{name}.key")
        pair.cert.write_bytes(self._sign(builder))
        pair.key.write_bytes(pem(key, serialization.NoEncryption()))
        return pair

    def _builder(self, subject: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.CertificateBuilder:
        now = datetime.datetime.now(datetime.UTC)
        return (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - datetime.timedelta(days=1))
            .not_valid_after(now + datetime.timedelta(days=1))
        )

    def _sign(self, builder: x509.CertificateBuilder) -> bytes:
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def pem(key: ec.EllipticCurvePrivateKey, encryption: serialization.KeySerializationEncryption) -> bytes:
    """Return the key in PEM format."""
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    """The CA that both client and server trust."""
    return Authority(tmp_path, "authority")


@pytest.fixture
def server(authority: Authority) -> Pair:
    """A node's certificate."""
    return authority.issue("server", DNS_NAME)


@pytest.fixture
def client(authority: Authority) -> Pair:
    """A certificate that is valid only for client authentication."""
    return authority.issue("client", usages=(CLIENT,))


@asynccontextmanager
async def listening(context: ssl.SSLContext) -> AsyncIterator[tuple[int, asyncio.Queue[dict[str, object] | None]]]:
    """Run a TLS server that sends one frame to each client.

    Yield the port, and a queue of the certificates that clients presented.
    """
    shown: asyncio.Queue[dict[str, object] | None] = asyncio.Queue()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        shown.put_nowait(writer.get_extra_info("peercert"))
        writer.write(PEER.encode([Ping(1, 2)]))
        writer.close()

    listener = await asyncio.start_server(serve, LOOPBACK, 0, ssl=context)
    try:
        yield listener.sockets[0].getsockname()[1], shown
    finally:
        listener.close()


async def received(port: int, context: ssl.SSLContext | None, host: str = LOOPBACK) -> list[object]:
    """Connect using ``host`` as the server name, and return all messages received until the stream ends."""
    reader, writer = await asyncio.open_connection(LOOPBACK, port, **dial_options(context, host))
    decoder, messages = PEER.decoder(), []
    try:
        if context is None:
            writer.write(PEER.encode([Ping(3, 4)]))
        while data := await reader.read(65_536):
            messages += decoder.feed(data)
    finally:
        writer.close()
    return messages


async def is_refused(port: int, context: ssl.SSLContext) -> bool:
    """Return whether the server rejected the connection. In TLS 1.3, the client may see only an EOF."""
    try:
        return not await received(port, context, DNS_NAME)
    except ssl.SSLError, ConnectionError:
        return True


async def test_mutual_tls_succeeds_with_certificates_from_same_ca(
    authority: Authority, server: Pair, client: Pair
) -> None:
    """The client receives a frame, and the server can read the subject of the client's certificate."""
    accepting = tls.server_context(*server, authority.ca, require_client=True)
    async with listening(accepting) as (port, shown):
        assert await received(port, tls.client_context(*client, authority.ca), DNS_NAME) == [Ping(1, 2)]
        peer = shown.get_nowait()
    assert peer is not None
    assert peer["subject"] == ((("commonName", "client"),),)


@pytest.mark.parametrize("loop_factory", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize(
    ("host", "is_accepted"), [(DNS_NAME, True), ("other.example", False), (LOOPBACK, True)], ids=str
)
def test_hostname_is_verified_for_dns_names_but_not_for_ip_addresses(
    authority: Authority,
    server: Pair,
    host: str,
    is_accepted: bool,
    loop_factory: Callable[[], asyncio.AbstractEventLoop],
) -> None:
    """A DNS name must be listed in the SAN. For an IP address, any server certificate from the CA is accepted."""

    async def connect() -> list[object]:
        async with listening(tls.server_context(*server, None, require_client=False)) as (port, _):
            return await received(port, tls.client_context(None, None, authority.ca), host)

    assert run(loop_factory, connect()) is is_accepted


def run(
    loop_factory: Callable[[], asyncio.AbstractEventLoop], conversation: Coroutine[None, None, list[object]]
) -> bool:
    """Run the coroutine on a new event loop. Return True on success, or False if certificate verification fails."""
    with asyncio.Runner(loop_factory=loop_factory) as runner:
        try:
            return runner.run(conversation) == [Ping(1, 2)]
        except ssl.SSLCertVerificationError:
            return False


async def test_client_only_certificate_is_rejected_as_server_certificate(authority: Authority, client: Pair) -> None:
    """The key usage is checked even when the client connects by IP address and skips hostname verification."""
    async with listening(tls.server_context(*client, None, require_client=False)) as (port, _):
        with pytest.raises(ssl.SSLCertVerificationError, match="certificate purpose"):
            await received(port, tls.client_context(None, None, authority.ca))


async def test_server_certificate_from_another_ca_is_rejected(
    tmp_path: Path, authority: Authority, server: Pair
) -> None:
    stranger = Authority(tmp_path, "stranger")
    async with listening(tls.server_context(*server, authority.ca, require_client=False)) as (port, shown):
        with pytest.raises(ssl.SSLCertVerificationError):
            await received(port, tls.client_context(None, None, stranger.ca), DNS_NAME)
        assert shown.empty()


@pytest.mark.parametrize("is_required", [True, False])
async def test_client_certificate_from_another_ca_is_rejected(
    tmp_path: Path, authority: Authority, server: Pair, is_required: bool
) -> None:
    """The server verifies any certificate that a client presents, even if client certificates are optional."""
    stranger = Authority(tmp_path, "stranger").issue("intruder")
    async with listening(tls.server_context(*server, authority.ca, require_client=is_required)) as (port, shown):
        assert await is_refused(port, tls.client_context(*stranger, authority.ca))
        assert shown.empty()


async def test_client_without_certificate_is_accepted_only_if_client_auth_is_optional(
    authority: Authority, server: Pair
) -> None:
    """When the server accepts a client without a certificate, it can detect that the client is unauthenticated."""
    anonymous = tls.client_context(None, None, authority.ca)
    async with listening(tls.server_context(*server, authority.ca, require_client=True)) as (port, shown):
        assert await is_refused(port, anonymous)
        assert shown.empty()
    async with listening(tls.server_context(*server, authority.ca, require_client=False)) as (port, shown):
        assert await received(port, anonymous, DNS_NAME) == [Ping(1, 2)]
        assert not shown.get_nowait()


async def test_tls_server_disconnects_plaintext_client(authority: Authority, server: Pair) -> None:
    """The client receives no frames, and the server's connection handler is never called."""
    async with listening(tls.server_context(*server, authority.ca, require_client=True)) as (port, shown):
        assert await received(port, None) == []
        assert shown.empty()


def test_node_without_tls_detects_an_incoming_tls_handshake(authority: Authority) -> None:
    """Detecting the handshake lets a node without TLS report why it drops the connection."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    context = tls.client_context(None, None, authority.ca)
    side = context.wrap_bio(incoming, outgoing, server_hostname=DNS_NAME)
    with pytest.raises(ssl.SSLWantReadError):
        side.do_handshake()
    with pytest.raises(RemoteProtocolError, match="TLS"):
        PEER.decoder().feed(outgoing.read())


async def test_server_rejects_tls_older_than_1_3(authority: Authority, server: Pair) -> None:
    client = tls.client_context(None, None, authority.ca)
    async with listening(tls.server_context(*server, None, require_client=False)) as (port, shown):
        assert not await is_refused(port, client)
        shown.get_nowait()
        client.minimum_version = client.maximum_version = ssl.TLSVersion.TLSv1_2
        assert await is_refused(port, client)
        assert shown.empty()


async def test_server_presents_new_certificate_after_reload(authority: Authority, server: Pair, client: Pair) -> None:
    context = tls.server_context(*server, authority.ca, require_client=True)
    connecting = tls.client_context(*client, authority.ca)
    async with listening(context) as (port, _):
        with pytest.raises(ssl.SSLCertVerificationError):
            await received(port, connecting, "renamed.example")
        tls.renew([context], tls.read((*authority.issue("renewed", "renamed.example"), authority.ca)))
        assert await received(port, connecting, "renamed.example") == [Ping(1, 2)]


async def test_client_trusts_both_old_and_new_ca_after_reload(
    tmp_path: Path, authority: Authority, server: Pair
) -> None:
    successor = Authority(tmp_path, "successor")
    files = ClientTls(None, None, authority.ca)
    context = files.context
    authority.ca.write_bytes(successor.ca.read_bytes())
    assert files.poll()
    for pair in (server, successor.issue("successors", DNS_NAME)):
        async with listening(tls.server_context(*pair, None, require_client=False)) as (port, _):
            assert await received(port, context, DNS_NAME) == [Ping(1, 2)]


async def test_failed_reload_keeps_old_certificate_and_key(authority: Authority, server: Pair, client: Pair) -> None:
    """The mismatched certificate and key simulate a rotation that has written only one of the files."""
    context = tls.server_context(*server, None, require_client=False)
    with pytest.raises(ConfigError):
        tls.renew([context], tls.read((client.cert, server.key, None)))
    async with listening(context) as (port, _):
        assert await received(port, tls.client_context(None, None, authority.ca), DNS_NAME) == [Ping(1, 2)]


def damaged(pair_file: Path) -> Path:
    """Return a copy of a PEM file with garbage between its BEGIN and END lines."""
    lines = pair_file.read_text(encoding="ascii").splitlines()
    copy = pair_file.with_name(f"damaged-{pair_file.name}")
    copy.write_text("\n".join([lines[0], "AAAA", lines[-1], ""]), encoding="ascii")
    return copy


def test_error_for_unusable_tls_file_includes_flag_and_path(
    tmp_path: Path, authority: Authority, server: Pair, client: Pair
) -> None:
    missing, ca = tmp_path / "missing", authority.ca
    encrypted, huge = tmp_path / "encrypted.key", tmp_path / "huge.pem"
    password = serialization.BestAvailableEncryption(b"secret")
    encrypted.write_bytes(pem(ec.generate_private_key(ec.SECP256R1()), password))
    huge.write_bytes(ca.read_bytes() + bytes(tls.PEM_BYTES_MAX))
    cases = [
        (missing, server.key, ca, (f"--tls-cert {missing}",)),
        (server.cert, missing, ca, (f"--tls-key {missing}",)),
        (server.cert, server.key, missing, (f"--tls-ca {missing}",)),
        (tmp_path, server.key, ca, (f"--tls-cert {tmp_path}",)),
        (server.key, server.key, ca, (f"--tls-cert {server.key}", "PEM")),
        (server.cert, server.cert, ca, (f"--tls-key {server.cert}", "PEM")),
        (server.cert, server.key, client.key, (f"--tls-ca {client.key}", "PEM")),
        (server.cert, server.key, huge, (f"--tls-ca {huge}", "1048576")),
        (server.cert, encrypted, ca, (f"--tls-key {encrypted}",)),
        (
            server.cert,
            client.key,
            ca,
            (f"--tls-key {client.key}", f"--tls-cert {server.cert}"),
        ),
    ]
    for cert, key, trusted, what in cases:
        with raises(ConfigError, *what):
            tls.server_context(cert, key, trusted, require_client=True)
        with raises(ConfigError, *what):
            tls.client_context(cert, key, trusted)


def test_error_for_corrupt_pem_file_includes_flag_and_path(authority: Authority, server: Pair) -> None:
    """The message must identify the file regardless of the error that OpenSSL reports."""
    cert, key, ca = damaged(server.cert), damaged(server.key), damaged(authority.ca)
    for files, what in [
        ((cert, server.key, authority.ca), (f"--tls-cert {cert}",)),
        ((server.cert, key, authority.ca), (f"--tls-key {key}",)),
        ((server.cert, server.key, ca), (f"--tls-ca {ca}",)),
    ]:
        with raises(ConfigError, *what):
            tls.server_context(*files, require_client=False)


def test_client_certificate_and_key_must_be_given_together(authority: Authority, client: Pair) -> None:
    """A certificate without a key, or the reverse, is an error. The client must not connect anonymously instead."""
    with pytest.raises(ConfigError, match="--tls-key"):
        tls.client_context(client.cert, None, authority.ca)
    with pytest.raises(ConfigError, match="--tls-cert"):
        tls.client_context(None, client.key, authority.ca)


def test_server_cannot_require_client_certificates_unless_a_ca_is_configured(server: Pair) -> None:
    with pytest.raises(ConfigError, match="--tls-ca"):
        tls.server_context(*server, None, require_client=True)


@pytest.mark.parametrize(
    ("host", "with_file", "with_context"),
    [
        ("node-0.nodes.default.svc", "node-0.nodes.default.svc", "node-0.nodes.default.svc"),
        ("10.0.0.7", "", "10.0.0.7"),
        ("::1", "", "::1"),
        ("[::1]", "", "::1"),
        ("fe80::1%eth0", "", "fe80::1"),
    ],
)
def test_only_a_context_from_a_ca_file_skips_the_check_of_an_ip_address(
    tmp_path: Path, host: str, with_file: str, with_context: str
) -> None:
    trustme.CA().cert_pem.write_to_path(ca := tmp_path / "ca.crt")
    assert dial_options(tls.client_context(None, None, ca), host)["server_hostname"] == with_file
    assert dial_options(ssl.create_default_context(), host)["server_hostname"] == with_context
