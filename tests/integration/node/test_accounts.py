"""What the viewer's and the administrator's service account may do at real nodes."""

import asyncio
import http.client
import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.node.test_auth import Secured
from leaderlease import blocking
from leaderlease.cli import main
from leaderlease.errors import LeaseRefused
from leaderlease.node.connections.connection import Connection
from leaderlease.node.engine.requests.auth import (
    LEEWAY_S,
)
from leaderlease.node.lifecycle.early_connections import ClientReception
from leaderlease.wire import session as wire
from leaderlease.wire.codec import CLIENT, NODE
from leaderlease.wire.standing import VOTING, WAITING, Inquiry, Permit, Standing
from support.caller import call
from support.waiting import PATIENCE_S
from unit.node.engine.requests.test_accounts import ACCOUNTS, LIFETIME_S, Site, token_of
from unit.node.engine.requests.test_auth import (
    ISSUER,
    KEY,
    NOW_S,
    jwks,
    token,
)

INQUIRY = Inquiry(permit=Permit(1, ("1", "2", "3")), carried_from=0, hosts=(("2", "127.0.0.2"),))


# --- sessions ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("account", "taken"), [(ACCOUNTS.viewer, []), (ACCOUNTS.administrator, [INQUIRY])])
async def test_both_accounts_get_the_standing_but_a_viewer_gives_no_permit(account: str, taken: list[Inquiry]) -> None:
    standing = Standing("1", "a:1", "1", VOTING)
    inquiries: list[Inquiry] = []
    async with Site() as site:
        site.server.standing = lambda: standing
        site.server.on_inquiry = inquiries.append
        _, answer = await site.greet(token_of(account), inquiry=INQUIRY)
        assert (answer.standing, answer.carried, inquiries) == (standing, None, taken)


@pytest.mark.parametrize("account", [ACCOUNTS.viewer, ACCOUNTS.administrator])
async def test_waiting_node_tells_a_token_its_reason_and_takes_no_permit(account: str) -> None:
    """Such a node has no keys to verify the token with."""
    standing = Standing("1", "a:1", "1", WAITING, reason="waits for the others")
    inquiries: list[Inquiry] = []
    reception = ClientReception(lambda: standing, inquiries.append, is_open=False)
    loop = asyncio.get_running_loop()
    async with await loop.create_server(lambda: Connection(loop, NODE, reception), "127.0.0.1", 0) as listening:
        client = await call(listening, CLIENT)
        client.connection.push(wire.own_hello("client", token=token_of(account), inquiry=INQUIRY))
        assert await client.next() == wire.Refused("waiting", standing.reason, cause="RequestRefused")
        assert isinstance(await client.next(), str), "the connection is closed"
    assert not inquiries


@pytest.mark.parametrize("account", [ACCOUNTS.viewer, ACCOUNTS.administrator])
async def test_session_of_an_account_ends_with_its_token_and_that_of_a_pod_does_not(account: str) -> None:
    last_s = NOW_S + LIFETIME_S + LEEWAY_S
    async with Site() as site:
        person, _ = await site.greet(token_of(account), name="person")
        await site.greet(token(exp=NOW_S + LIFETIME_S), name="pod")
        assert site.sessions_at(last_s) == ["person", "pod"]
        assert site.sessions_at(last_s + 1) == ["pod"]
        assert isinstance(await person.next(), str), "the connection is closed"
        assert isinstance((await site.greet(token_of(account)))[1], wire.Refused)
        assert isinstance((await site.greet(token_of(account, now_s=last_s)))[1], wire.Hello)


# --- with real nodes -----------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    accounts = ("--viewer-account", ACCOUNTS.viewer, "--administrator-account", ACCOUNTS.administrator)
    made = Secured(tmp_path_factory.mktemp("accounts"), *accounts)

    async def distribute_keys() -> None:
        async with made.admin() as admin:
            await admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))

    with made.quorum:
        asyncio.run(distribute_keys())
        yield made


def ask_http(port: int, method: str, path: str, body: str | None = None) -> tuple[int, str]:
    """Send a request from loopback, as it arrives through a forwarded port."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)
    try:
        connection.request(method, path, body, {"Content-Type": "application/json"})
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()


def test_viewer_runs_the_reading_commands_on_a_lease_of_an_administrator(
    secured: Secured, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "token").write_text(token_of(ACCOUNTS.viewer, now_s=time.time()))
    options = ["--endpoints", ",".join(secured.quorum.endpoints), "--tls-ca", str(secured.ca)]
    options += ["--token-file", str(tmp_path / "token")]
    own = token_of(ACCOUNTS.administrator, now_s=time.time())
    with blocking.connect(secured.quorum.endpoints, tls=(None, None, str(secured.ca)), token=own) as admin:
        admin.declare("shop/billing", duration="1h")
        lease = admin.acquire("shop/billing", "alice", timeout=PATIENCE_S)
        reads = ["get", "get shop/billing", f"verify shop/billing {lease.term}", "declarations", "status"]
        for command in (*reads, "why shop/billing", "quorum status", "quorum members"):
            assert main([*command.split(), *options, "-o", "json"]) == 0, command
        shown = capsys.readouterr().out
        assert "alice" in shown
        assert lease.nonce not in shown
        assert main(["transfer", "shop/billing", *options]) == LeaseRefused.exit_code
        assert ACCOUNTS.viewer in capsys.readouterr().err


async def test_http_port_shows_no_nonce_and_changes_nothing_on_loopback(secured: Secured) -> None:
    """A viewer may forward every port of a node's pod."""
    port = secured.quorum.nodes[0].http_port
    async with secured.admin() as admin:
        await admin.declare("shop/forwarded", duration="1h")
        lease = await admin.acquire("shop/forwarded", "alice", timeout=PATIENCE_S)
        paths = json.loads(ask_http(port, "GET", "/")[1])["paths"]
        shown = "".join(ask_http(port, "GET", path.replace("NAMESPACE/NAME", lease.name))[1] for path in paths)
        assert "alice" in shown
        assert lease.nonce not in shown
        for path in paths:
            status, _ = ask_http(port, "POST", path.replace("NAMESPACE/NAME", lease.name), '{"compact": 1}')
            assert status in (403, 405), path
