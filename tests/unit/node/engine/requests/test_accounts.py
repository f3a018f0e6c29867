"""The tokens and permissions of the viewer's and the administrator's service account."""

import asyncio
from pathlib import Path
from typing import Any

import msgspec
import pytest

from leaderlease.errors import ConfigError
from leaderlease.node.config import NodeConfig, check_config
from leaderlease.node.connections.server import SILENCE_CHECK_S
from leaderlease.node.engine.requests.auth import (
    LEEWAY_S,
    NO_ACCOUNTS,
    UNBOUND_LIFETIME_MAX_S,
    Accounts,
    Authenticator,
    Principal,
    encode_keys,
)
from leaderlease.paxos.ballot import Ballot
from leaderlease.wire import session as wire
from leaderlease.wire.codec import CLIENT
from leaderlease.wire.session.members import MembersRequest
from support import messages as said
from support.bare import bare_server
from support.caller import Caller, call
from support.nodes import NAME, Cluster
from support.refusals import raises
from support.waiting import until_async
from unit.node.engine.requests.test_auth import (
    ISSUER,
    KEY,
    NOW_S,
    OTHER,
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
    wire.PeriodRequest(11, NAME),
    wire.JobsRequest(12),
]
CHANGES = [
    (wire.AcquireRequest(1, 1, "system/lock", msgspec.structs.replace(ALICE, pod_uid=""), 0, True), "acquire"),
    (wire.ResumeRequest(1, (("system/lock", ALICE.nonce, 1),)), "renew"),
    (wire.ReleaseRequest(1, "system/lock", ALICE.nonce), "release"),
    (wire.StepDownRequest(1, "system/lock"), "transfer"),
    (wire.NoteRefusalRequest(1, "system/lock", wire.EndpointRefusal("x")), "report"),
    (wire.RevokeRequest(1, "system/lock", 1), "revoke"),
    (wire.PeriodRequest(1, "system/lock", start_s=60, step=1), "job"),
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
        self.server = bare_server(self.cluster[1].sessions, lambda: wire.own_hello("node"), self.auth)

    def identify(self, text: str) -> Principal | str:
        """Return the principal of a token, or the reason for its refusal."""
        return self.auth.identify(hello(text), False)

    async def __aenter__(self) -> Site:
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
