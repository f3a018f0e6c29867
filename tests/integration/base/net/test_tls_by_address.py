"""Connections by IP address to real nodes whose certificates contain no IP address.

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
from leaderlease.cli.plugin.access import _tls_context
from leaderlease.cli.plugin.quorums import LeaderQuorum
from leaderlease.client.transport.standing import ask_standing
from leaderlease.controller.kube.quorum_status import Access
from leaderlease.errors import CauseCode
from support import messages as said
from support.certificates import issue_files
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.refusals import raises
from support.waiting import PATIENCE_S

WRONG_ADDRESS = "IP address mismatch"
"""These words are those of Python, not ours."""


class Secured(NamedTuple):
    """Three nodes that require client certificates, together with the TLS files for a client."""

    endpoints: list[str]
    cert: Path
    key: Path
    ca: Path

    @property
    def by_name(self) -> list[str]:
        """The endpoints with the name that the certificates contain."""
        return [endpoint.replace("127.0.0.1", "localhost") for endpoint in self.endpoints]

    def own_context(self) -> ssl.SSLContext:
        """Return a default SSL context with hostname checking, as an application would create it."""
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.cert, self.key)
        return context


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    home, authority = tmp_path_factory.mktemp("secured"), trustme.CA()
    cert, key, ca = issue_files(authority, home, "localhost")
    options = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca), "--tls-client-auth")
    with Quorum(home / "nodes", 3, options=options) as quorum:
        yield Secured(quorum.endpoints, cert, key, ca)


@pytest.mark.parametrize("loop_factory", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def test_client_with_a_ca_file_acquires_a_lease_at_an_ip_address(secured: Secured, loop_factory: Any) -> None:
    tls = (secured.cert, secured.key, secured.ca)

    async def lead() -> bool:
        async with (
            leaderlease.connect(secured.endpoints, tls=tls) as client,
            client.lead("shop/tls", "alice", duration=LONG_LEASE) as lease,
        ):
            return bool(await client.verify("shop/tls", lease.term))

    with asyncio.Runner(loop_factory=loop_factory) as runner:
        assert runner.run(lead())


@pytest.mark.parametrize("kind", ["system", "context"])
async def test_address_is_checked_unless_the_ca_is_a_file(
    secured: Secured, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(secured.ca))
    tls = secured.own_context() if kind == "context" else True
    with raises(leaderlease.ConnectionFailed, WRONG_ADDRESS, said.CONNECT_BY_NAME) as caught:
        await leaderlease.connect(secured.endpoints, tls=tls).__aenter__()
    assert caught.value.cause == CauseCode.UNTRUSTED_CA
    with raises(leaderlease.ConnectionFailed, WRONG_ADDRESS):
        await ask_standing(secured.endpoints[0], timeout_s=PATIENCE_S, tls=tls)


def test_custom_ssl_context_connects_by_name_or_with_its_own_check_turned_off(secured: Secured) -> None:
    context = secured.own_context()
    with blocking.connect(secured.by_name, tls=context) as client:
        assert client.status().is_quorum_available
    context.check_hostname = False
    with blocking.connect(secured.endpoints, tls=context) as client:
        assert client.status().is_quorum_available


def test_plugin_reaches_a_forwarded_port_whose_address_is_not_in_the_certificate(secured: Secured) -> None:
    access = Access(namespace="system", stateful_set="node", pod_selector="", port=7400, ca=secured.ca.read_text())
    context = _tls_context(LeaderQuorum("default", 3, access))
    assert context is not None
    context.load_cert_chain(secured.cert, secured.key)
    with blocking.connect(secured.endpoints, tls=context) as client:
        assert client.status().is_quorum_available


def test_client_rejects_node_certificate_from_another_ca(secured: Secured) -> None:
    context = ssl.create_default_context(cadata=trustme.CA().cert_pem.bytes().decode())
    context.load_cert_chain(secured.cert, secured.key)
    with (
        pytest.raises(leaderlease.ConnectionFailed, match="certificate"),
        blocking.connect(secured.by_name, tls=context),
    ):
        pass


def test_verify_flags_of_custom_ssl_context_are_honored(secured: Secured) -> None:
    context = secured.own_context()
    context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF
    with pytest.raises(leaderlease.ConnectionFailed, match="CRL"), blocking.connect(secured.by_name, tls=context):
        pass


def test_maximum_tls_version_of_custom_ssl_context_is_honored(secured: Secured) -> None:
    context = secured.own_context()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(leaderlease.ConnectionFailed), blocking.connect(secured.by_name, tls=context):
        pass
