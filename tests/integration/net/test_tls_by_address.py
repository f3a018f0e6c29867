"""Tests that real nodes and clients can connect by IP address using certificates that contain no IP addresses.

Recent Python versions reject an SSL context with hostname checking if no hostname is given, so CI runs these tests on
each Python version.
"""

import asyncio
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import trustme
import uvloop

import leaderlease
from leaderlease import blocking
from leaderlease.local.quorum import LocalQuorum
from support.certificates import issue_files
from support.durations import LONG_LEASE


class Secured(NamedTuple):
    """Three nodes that require client certificates, together with the TLS files for a client."""

    endpoints: list[str]
    cert: Path
    key: Path
    ca: Path

    def own_context(self) -> ssl.SSLContext:
        """Return a default SSL context with hostname checking, as an application would create it."""
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.cert, self.key)
        return context


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    home, authority = tmp_path_factory.mktemp("secured"), trustme.CA()
    cert, key, ca = issue_files(authority, home, "nodes.example")
    options = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca), "--tls-client-auth")
    with LocalQuorum(home / "nodes", 3, options=options) as quorum:
        yield Secured(quorum.endpoints, cert, key, ca)


@pytest.mark.parametrize("loop_factory", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("kind", ["files", "context"])
def test_client_acquires_lease_over_tls_when_connecting_by_ip_address(
    secured: Secured, kind: str, loop_factory: Any
) -> None:
    tls = secured.own_context() if kind == "context" else (secured.cert, secured.key, secured.ca)

    async def lead() -> bool:
        async with (
            leaderlease.connect(secured.endpoints, tls=tls) as client,
            client.lead("shop/tls", "alice", duration=LONG_LEASE) as lease,
        ):
            return bool(await client.verify("shop/tls", lease.term))

    with asyncio.Runner(loop_factory=loop_factory) as runner:
        assert runner.run(lead())


def test_connecting_by_ip_address_does_not_disable_hostname_checks_in_a_custom_ssl_context(secured: Secured) -> None:
    context = secured.own_context()
    with blocking.connect(secured.endpoints, tls=context) as client:
        assert client.status().is_quorum_available
    assert context.check_hostname
    by_name = secured.endpoints[0].replace("127.0.0.1", "localhost")
    with pytest.raises(leaderlease.ConnectionFailed, match="localhost"), blocking.connect(by_name, tls=context):
        pass


def test_client_rejects_node_certificate_from_another_ca(secured: Secured) -> None:
    context = ssl.create_default_context(cadata=trustme.CA().cert_pem.bytes().decode())
    context.load_cert_chain(secured.cert, secured.key)
    with (
        pytest.raises(leaderlease.ConnectionFailed, match="certificate"),
        blocking.connect(secured.endpoints, tls=context),
    ):
        pass


def test_verify_flags_of_custom_ssl_context_are_honored(secured: Secured) -> None:
    context = secured.own_context()
    context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    with pytest.raises(leaderlease.ConnectionFailed, match="CRL"), blocking.connect(secured.endpoints, tls=context):
        pass


def test_maximum_tls_version_of_custom_ssl_context_is_honored(secured: Secured) -> None:
    context = secured.own_context()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(leaderlease.ConnectionFailed), blocking.connect(secured.endpoints, tls=context):
        pass
