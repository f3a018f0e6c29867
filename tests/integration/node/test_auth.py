"""Authentication and authorization at real nodes, over TLS."""

import asyncio
import contextlib
import socket
import ssl
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme

import leaderlease
from leaderlease.wire import session as wire
from leaderlease.wire.codec import PEER
from support import messages as said
from support.certificates import issue_files
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.refusals import raises
from support.waiting import PATIENCE_S
from support.wrappers import Runs, next_line
from unit.node.engine.requests.test_auth import ISSUER, KEY, NEW_ISSUER, OTHER, jwks, token

OWN_NAMESPACE, ADMINISTRATOR = said.OWN_NAMESPACE, said.ADMINISTRATOR


class Secured:
    """A quorum that verifies tokens, and the TLS files for an administrator."""

    def __init__(self, directory: Path, *options: str) -> None:
        self.cert, self.key, self.ca = issue_files(trustme.CA(), directory, "127.0.0.1", "localhost")
        files = ("--tls-cert", str(self.cert), "--tls-key", str(self.key), "--tls-ca", str(self.ca))
        options = (*files, "--auth", "tokens", *options)
        self.quorum = Quorum(directory / "nodes", 3, auto_declare=False, options=options)

    def admin(self) -> leaderlease.Client:
        """Return an administrator client that authenticates with a TLS certificate."""
        return leaderlease.connect(self.quorum.endpoints, tls=(str(self.cert), str(self.key), str(self.ca)))

    def pod(self, text: str, uid: str = "uid-1") -> leaderlease.Client:
        """Return a pod client that authenticates with the token ``text``."""
        return leaderlease.connect(self.quorum.endpoints, tls=(None, None, str(self.ca)), token=text, pod_uid=uid)


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    made = Secured(tmp_path_factory.mktemp("secured"))
    with made.quorum:
        yield made


async def test_pod_can_acquire_only_leases_for_which_it_is_authorized(secured: Secured) -> None:
    """Real nodes verify the token over TLS using their stored keys, without an API server."""
    good = token(now_s=time.time())
    with pytest.raises(leaderlease.ConnectionFailed, match=said.NO_KEYS):
        async with secured.pod(good):
            pass
    async with secured.admin() as admin:
        await admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))
        await admin.declare("shop/billing", duration=LONG_LEASE, service_accounts=["billing"], pods=["uid-1"])
        await admin.declare("shop/others", duration=LONG_LEASE, service_accounts=["others"])
        async with secured.pod(good) as pod:
            lease = await pod.acquire("shop/billing", "billing-1", timeout=PATIENCE_S)
            assert await pod.verify("shop/billing", lease.term)
            with raises(leaderlease.LeaseRefused, "shop/others", "billing"):
                await pod.acquire("shop/others", "billing-1", timeout=PATIENCE_S)
            with pytest.raises(leaderlease.LeaseRefused, match=OWN_NAMESPACE):
                await pod.acquire("bank/vault", "billing-1", timeout=PATIENCE_S)
            with pytest.raises(leaderlease.LeaseRefused, match=ADMINISTRATOR):
                await pod.declare("shop/billing", duration="2s", service_accounts=["billing"], pods=None)
            seen = await pod.get("shop/billing")
            assert seen is not None
            assert seen.holder is not None
            assert (seen.holder.name, seen.holder.nonce) == ("billing-1", ""), "the nonce must be hidden from pods"
            known = await admin.get("shop/billing")
            assert known is not None
            assert known.holder is not None
            assert known.holder.nonce == lease.nonce
        with pytest.raises(leaderlease.ConnectionFailed, match="Signature verification failed"):
            async with secured.pod(token(OTHER, now_s=time.time())):
                pass
        with pytest.raises(leaderlease.ConnectionFailed, match=said.WANTS_TOKEN):
            async with secured.pod(""):
                pass


@pytest.mark.slow
async def test_watchdog_releases_lease_with_pod_token_when_wrapper_is_killed(secured: Secured, tmp_path: Path) -> None:
    (tmp_path / "token").write_text(token(now_s=time.time()))
    runs = Runs(secured.quorum, "shop/wrapped", tmp_path)
    options = ("--tls-ca", str(secured.ca), "--token-file", str(tmp_path / "token"), "--pod-uid", "uid-1")
    async with secured.admin() as admin:
        await admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))
        await admin.declare(runs.lease, duration="1h")
        with contextlib.closing(runs):
            process = runs.start("sh", "-c", "echo ready; exec sleep 600", options=(*options, "--release-on-death"))
            await asyncio.to_thread(next_line, process)
            process.kill()
            assert (await admin.acquire(runs.lease, "bob", timeout=PATIENCE_S)).term == 2


async def test_token_verification_keys_survive_restart_of_all_nodes(secured: Secured) -> None:
    """The token verification keys are stored in a replicated register, like all other state."""
    async with secured.admin() as admin:
        await admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))
        await admin.declare("shop/again", duration=LONG_LEASE)
    for node in secured.quorum.nodes:
        node.kill()
    secured.quorum.launch_all()
    secured.quorum.wait_ready()
    async with secured.pod(token(now_s=time.time())) as pod:
        assert await pod.acquire("shop/again", "billing-1", timeout=PATIENCE_S)


async def test_tokens_from_old_and_new_issuer_are_accepted_after_issuer_change(secured: Secured) -> None:
    async with secured.admin() as admin:
        for issuer in (ISSUER, NEW_ISSUER, NEW_ISSUER):
            await admin.set_keys(issuer, "leaderlease", jwks(k1=KEY))
    for issuer in (ISSUER, NEW_ISSUER):
        async with secured.pod(token(now_s=time.time(), iss=issuer)) as pod:
            assert (await pod.status()).is_quorum_available


def test_peer_port_does_not_respond_without_client_certificate(secured: Secured) -> None:
    """The invalid ``Hello`` gets an error response only if the client presents a trusted certificate (R8)."""
    context = ssl.create_default_context(cafile=secured.ca)
    where = ("127.0.0.1", secured.quorum.nodes[0].peer_port)

    def answer() -> bytes:
        with socket.create_connection(where, 10) as raw, context.wrap_socket(raw, server_hostname="127.0.0.1") as peer:
            try:
                peer.sendall(PEER.encode([wire.own_hello("client")]))
                return peer.recv(1_000)
            except ssl.SSLError, ConnectionError:
                return b""

    assert answer() == b""
    context.load_cert_chain(secured.cert, secured.key)
    assert b"reserved for quorum members" in answer()
