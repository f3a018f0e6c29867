"""Tests for the viewer's and the administrator's service account: their tokens, permissions and sessions."""

import asyncio
import http.client
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest

from leaderlease import blocking
from leaderlease.cli import main
from leaderlease.errors import ConfigError, LeaseRefused
from leaderlease.node.config import NodeConfig, check_config
from leaderlease.node.connection import Connection
from leaderlease.node.engine.requests.auth import (
    LEEWAY_S,
    NO_ACCOUNTS,
    UNBOUND_LIFETIME_MAX_S,
    Accounts,
    Authenticator,
    Principal,
    encode_keys,
)
from leaderlease.node.lifecycle.reception import ClientReception
from leaderlease.node.server import SILENCE_CHECK_S, Server
from leaderlease.paxos.ballot import Ballot
from leaderlease.wire import session as wire
from leaderlease.wire.codec import CLIENT, NODE
from leaderlease.wire.session.members import MembersRequest
from leaderlease.wire.standing import VOTING, WAITING, Inquiry, Permit, Standing
from support import messages as said
from support.caller import Caller, call
from support.nodes import NAME, Cluster
from support.refusals import raises
from support.waiting import PATIENCE_S, until_async
from unit.node.engine.requests.test_auth import (
    ISSUER,
    KEY,
    NOW_S,
    OTHER,
    Secured,
    hello,
    jwks,
    leaderlease_value,
    token,
)
from unit.node.engine.requests.test_permissions import ALICE, REQUESTS, send

ACCOUNTS = Accounts(viewer="system/viewer", administrator="system/administrator")
VIEWER = Principal(is_admin=False, namespace="system", service_account="viewer", is_viewer=True)
LIFETIME_S = 600
READS = [
    wire.KeepAlive(1),
    wire.CancelRequest(1),
    wire.UnwatchRequest(1),
    wire.GetRequest(1, NAME),
    wire.DetailsRequest(2, NAME),
    wire.ListRequest(3, ""),
    wire.WatchRequest(4, "", is_exact=False),
    wire.WatchRequest(5, NAME),
    wire.VerifyRequest(6, NAME, 1),
    wire.SpecsRequest(7, ""),
    wire.SpecsRequest(8, NAME, is_exact=True),
    wire.StatusRequest(9),
    MembersRequest(10),
]
CHANGES = [
    (wire.AcquireRequest(1, 1, "system/lock", msgspec.structs.replace(ALICE, pod_uid=""), 0, True), "acquire"),
    (wire.ResumeRequest(1, (("system/lock", ALICE.nonce, 1),)), "renew"),
    (wire.ReleaseRequest(1, "system/lock", ALICE.nonce), "release"),
    (wire.StepDownRequest(1, "system/lock"), "transfer"),
    (wire.NoteRefusalRequest(1, "system/lock", wire.EndpointRefusal("x")), "report"),
    (wire.RevokeRequest(1, "system/lock", 1), "revoke"),
    (wire.DeclareRequest(1, "system/lock", None), "declaration"),
    (wire.ConfirmLocksRequest(1, 1), "locks"),
    (wire.KeysRequest(1, ISSUER, "leaderlease", b""), "keys"),
    (wire.StatusRequest(1, ()), "unready"),
    (MembersRequest(1, add=("4",)), "quorum"),
    (MembersRequest(1, remove=("3",)), "quorum"),
    (MembersRequest(1, remove=("3",), is_dry_run=True), "quorum"),
    (MembersRequest(1, compact=1), "quorum"),
    (MembersRequest(1, above=1), "quorum"),
]
"""Requests in the viewer's own namespace, where a pod could send some of them, and a word of each refusal."""
INQUIRY = Inquiry(permit=Permit(1, ("1", "2", "3")), carried_from=0, hosts=(("2", "127.0.0.2"),))


def token_of(account: str, *, now_s: float = NOW_S, bound: dict[str, Any] | None = None, **changes: Any) -> str:
    """Return a token as `kubectl create token` does for ``namespace/name``."""
    namespace, _, name = account.partition("/")
    claims = {"namespace": namespace, "serviceaccount": {"name": name, "uid": "sa-uid"}, **(bound or {})}
    return token(now_s=now_s, **{"exp": now_s + LIFETIME_S, "kubernetes.io": claims, **changes})


class Site:
    """A node's client port with real token checks, under a wall clock that the test moves."""

    def __init__(self, accounts: Accounts = ACCOUNTS) -> None:
        self.wall_s = NOW_S
        self.cluster = Cluster()
        self.auth = Authenticator(self.cluster[1].driver, "tokens", lambda: self.wall_s, accounts)
        keys = leaderlease_value(encode_keys(ISSUER, "leaderlease", jwks(k1=KEY)))
        self.auth._store_keys(Ballot(1, "1", 1), keys)
        self.server = Server(self.cluster[1].sessions, lambda: wire.own_hello("node"), self.auth)

    def identify(self, text: str) -> Principal | str:
        """Return the principal of a token, or the reason for its refusal."""
        return self.auth.identify(hello(text), False)

    async def __aenter__(self) -> "Site":
        self._listening = await asyncio.get_running_loop().create_server(self.server.accept, "127.0.0.1", 0)
        return self

    async def __aexit__(self, *error: object) -> None:
        self._listening.close()
        self.server.close()
        await until_async(lambda: not self.server._connections)

    async def greet(self, text: str, **fields: Any) -> tuple[Caller, Any]:
        """Connect with a token, and return the connection and the node's answer."""
        client = await call(self._listening, CLIENT)
        client.connection.push(wire.own_hello("client", token=text, **fields))
        return client, await client.next()

    def sessions_at(self, wall_s: float) -> list[str]:
        """Return the names of the sessions that stay open after a check at that time."""
        self.wall_s = wall_s
        self.cluster.run(1_000 * SILENCE_CHECK_S)
        return [one.context.name for one in self.server._connections if one.is_open]


# --- tokens --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("lifetime_s", [LIFETIME_S, UNBOUND_LIFETIME_MAX_S])
def test_tokens_of_the_two_accounts_need_no_pod(lifetime_s: int) -> None:
    ends_s = NOW_S + lifetime_s
    viewer = Site().identify(token_of(ACCOUNTS.viewer, exp=ends_s))
    administrator = Site().identify(token_of(ACCOUNTS.administrator, exp=ends_s))
    assert viewer == msgspec.structs.replace(VIEWER, expires_s=ends_s)
    assert administrator == Principal(True, "system", "administrator", expires_s=ends_s)


@pytest.mark.parametrize(
    "account", ["shop/administrator", "shop/viewer", "system/default", "system/administrator2", "system/", "/"]
)
def test_token_of_any_other_account_needs_a_pod(account: str) -> None:
    answer = str(Site().identify(token_of(account)))
    assert all(part in answer for part in (said.NO_POD, ACCOUNTS.viewer, ACCOUNTS.administrator))


@pytest.mark.parametrize("account", [ACCOUNTS.viewer, ACCOUNTS.administrator, "/"])
def test_node_without_accounts_accepts_no_token_without_a_pod(account: str) -> None:
    assert said.NO_POD in str(Site(NO_ACCOUNTS).identify(token_of(account)))


@pytest.mark.parametrize("name", ["viewer", "administrator"])
def test_pod_that_runs_as_one_of_the_accounts_is_an_ordinary_pod(name: str) -> None:
    bound = {"pod": {"name": "tool", "uid": "uid-7"}, "node": {"name": "host"}}
    assert Site().identify(token_of(f"system/{name}", bound=bound)) == Principal(False, "system", name, "tool", "uid-7")


@pytest.mark.parametrize("account", [ACCOUNTS.viewer, ACCOUNTS.administrator])
@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"exp": NOW_S + UNBOUND_LIFETIME_MAX_S + 1}, f"{UNBOUND_LIFETIME_MAX_S + 1} s"),
        ({"iat": NOW_S - 86_400, "nbf": NOW_S - 86_400}, "--duration"),
        ({"iat": None, "nbf": None}, "--duration"),
        ({"exp": None}, "exp"),
        ({"exp": NOW_S - LEEWAY_S - 1}, "expired"),
        ({"bound": {"secret": {"name": "mine", "uid": "1"}}}, "Secret"),
        ({"bound": {"node": {"name": "host", "uid": "1"}}}, "Node"),
        ({"bound": {"pod": None}}, said.NO_POD),
        ({"aud": [ISSUER]}, "Audience"),
        ({"iss": "https://elsewhere"}, "issuer"),
        ({"key": OTHER}, "Signature"),
    ],
)
def test_long_bound_or_invalid_token_of_an_account_is_rejected(account: str, changes: dict[str, Any], why: str) -> None:
    answer = Site().identify(token_of(account, **changes))
    assert isinstance(answer, str)
    assert why in answer


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"viewer_account": "viewer"}, ("--viewer-account", "'viewer'")),
        ({"administrator_account": "a/b/c"}, ("--administrator-account", "'a/b/c'")),
        ({"viewer_account": "a/b", "administrator_account": "a/b"}, ("--viewer-account", "'a/b'")),
        ({"viewer_account": "a/b", "auth": "open"}, ("--viewer-account", "--auth tokens")),
    ],
)
def test_invalid_account_setting_is_rejected(settings: dict[str, Any], named: tuple[str, str], tmp_path: Path) -> None:
    secured = {"auth": "tokens", "tls_cert": tmp_path, "tls_key": tmp_path, "tls_ca": tmp_path}
    with raises(ConfigError, *named):
        check_config(NodeConfig(name="a", data=tmp_path, peers=(("a", "a:1"),), **{**secured, **settings}))


# --- requests ------------------------------------------------------------------------------------------------


def test_viewer_cases_cover_every_request_type() -> None:
    """A new request type belongs in ``READS`` only if it changes nothing and its answer hides nonces."""
    assert {type(message) for message in READS} | {type(message) for message, _ in CHANGES} == REQUESTS


@pytest.mark.parametrize("message", READS, ids=repr)
def test_viewer_may_read_in_every_namespace(message: Any) -> None:
    assert send(VIEWER, message) == (True, [])


@pytest.mark.parametrize(("message", "action"), CHANGES, ids=repr)
def test_change_by_a_viewer_is_refused_with_the_missing_right(message: Any, action: str) -> None:
    is_handled, [answer] = send(VIEWER, message)
    assert (is_handled, answer.code) == (False, "refused")
    assert all(part in answer.text for part in (action, ACCOUNTS.viewer, "administrator"))


@pytest.mark.parametrize(("principal", "sees_nonces"), [(VIEWER, False), (Principal(True), True)], ids=str)
def test_only_an_administrator_finds_a_nonce_in_the_answers_to_reads(principal: Principal, sees_nonces: bool) -> None:
    cluster = Cluster()
    holder, reader = cluster[1].client("holder"), cluster[1].client("reader")
    reader.session.principal = principal
    holder.acquire(ALICE)
    cluster.run(10)
    for message in READS:
        reader.tell(message)
        cluster.run(10)
    holder.release(ALICE)
    cluster.run(10)
    assert not reader.got(wire.Failed)
    with_holder = [answer for answer in reader.inbox if ALICE.name in repr(answer)]
    assert {type(answer) for answer in with_holder} == {wire.Leases, wire.Transition, wire.Details}
    assert (ALICE.nonce in repr(reader.inbox)) is sees_nonces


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
        assert await client.next() == wire.Refused("waiting", standing.reason)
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
