"""Common argument values that the type annotations do not cover, as read from variables, files and enums."""

import asyncio
import enum
import ssl
import uuid
from collections.abc import Callable
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from typing import Any

import pytest
import trustme

import leaderlease
from leaderlease import blocking
from leaderlease.client.transport.credentials import Credentials
from leaderlease.client.transport.endpoints import parse_endpoints
from leaderlease.wire import session as wire
from support.certificates import issue_files
from support.fakenode import FakeNode, FakeQuorum
from support.refusals import raises
from support.session import BOB

NAME = "shop/billing"
UID = uuid.UUID(int=5)


class Setting(enum.Enum):
    """An enum whose members are neither strings nor numbers."""

    TEXT = "alice"
    NUMBER = 1


@pytest.mark.parametrize(
    ("token", "sent"),
    [(None, ""), ("abc\n", "abc"), (" abc\r\n", "abc"), ("a\tb", "a\tb"), ("x" * 20_000, "x" * 20_000)],
    ids=lambda value: repr(value)[:12],
)
@pytest.mark.parametrize("is_function", [False, True])
async def test_token_is_stripped_of_surrounding_whitespace(
    quorum: FakeQuorum, tmp_path: Path, token: str | None, sent: str, is_function: bool
) -> None:
    tls = quorum.use_tls(tmp_path)
    node = await quorum.node()
    async with leaderlease.connect(node.endpoint, tls=tls, token=(lambda: token) if is_function else token):
        assert (await quorum.received(wire.Hello)).token == sent


@pytest.mark.parametrize(
    "arguments",
    [
        *({"timeout": value} for value in (None, Fraction(99, 2))),
        *({"wait": value} for value in (True, False, Fraction(1, 2))),
        *({"name": value} for value in (None, False, "host\n", "a\tb", "x" * 300, UID, Setting.TEXT)),
        *({"pod_uid": value} for value in (None, f"{UID}\n", UID)),
        *({"since": value} for value in (-1, False, 1.8e12, Decimal("1.5"))),
        *({"priority": value} for value in (True, 1.0, Setting.NUMBER)),
    ],
    ids=lambda value: repr(value)[:30],
)
async def test_async_and_blocking_clients_accept_loosely_typed_arguments(
    node: FakeNode, arguments: dict[str, Any]
) -> None:
    def work() -> None:
        with blocking.connect(node.endpoint, **arguments) as client:
            assert client.try_acquire("shop/carts", "alice")

    await asyncio.to_thread(work)
    async with leaderlease.connect(node.endpoint, **arguments) as client:
        assert await client.try_acquire(NAME, "alice")
        assert isinstance((await client.status_all(None))[node.endpoint], wire.NodeStatus)


@pytest.mark.parametrize("term", [-1, 0, 2**53, 2**63])
async def test_verify_returns_false_for_term_that_was_never_granted(node: FakeNode, term: int) -> None:
    async with leaderlease.connect(node.endpoint) as client:
        await client.acquire(NAME, "alice")
        assert not await client.verify(NAME, term)


@pytest.mark.parametrize(("since", "sent"), [(-1, -1), (None, 0), (2.0, 2)])
async def test_watch_accepts_a_start_term_that_is_negative_a_float_or_missing(
    quorum: FakeQuorum, node: FakeNode, since: Any, sent: int
) -> None:
    async with leaderlease.connect(node.endpoint) as client:
        await client.acquire(NAME, "alice")
        watch = client.watch(NAME, since)
        first = asyncio.ensure_future(anext(watch))
        assert (await quorum.received(wire.WatchRequest)).since == sent
        first.cancel()
        await asyncio.wait({first})
        await watch.aclose()


@pytest.mark.parametrize(
    ("given", "sent"), [("alice\n", "alice"), ("a\tb\x1b[0m", "a\\tb\\x1b[0m"), (" a b ", " a b "), (UID, str(UID))]
)
async def test_identity_is_normalized_the_same_way_in_every_call(
    quorum: FakeQuorum, node: FakeNode, given: Any, sent: str
) -> None:
    """Nodes reject control characters because identities are displayed in terminals."""
    async with leaderlease.connect(node.endpoint) as client:
        await client.declare(NAME, identities=[given])
        lease = await client.acquire(NAME, given)
        await lease.release(given)
    assert lease.identity == sent
    assert (await quorum.received(wire.DeclareRequest)).spec.identities == (sent,)
    assert (await quorum.received(wire.ReleaseRequest)).successor == sent


@pytest.mark.parametrize(
    ("arguments", "fields"),
    [
        ({"identities": {"a": 1, "b": 2}}, {"identities": ("a", "b")}),
        ({"identities": ["CN=a,O=b", "c;d"]}, {"identities": ("CN=a,O=b", "c;d")}),
        ({"pods": [UID, ""]}, {"pods": (str(UID), "")}),
        ({"service_accounts": [""]}, {"service_accounts": ("",)}),
        ({"service_accounts": ["a\n", Setting.TEXT]}, {"service_accounts": ("a", "alice")}),
        ({"source": "x" * 300 + "\n"}, {"source": "x" * 300 + "\n"}),
        ({"lock_delay": False, "renew_deadline": False}, {"lock_delay_ms": 0, "renew_deadline_ms": 0}),
        ({"lock_delay": Decimal(0), "duration": True}, {"lock_delay_ms": 0, "duration_ms": 1_000}),
        ({"mode": "Paused ", "preference": " ordinal\n"}, {"mode": "Paused", "preference": "Ordinal"}),
    ],
)
async def test_declare_normalizes_loosely_typed_arguments(
    quorum: FakeQuorum, node: FakeNode, arguments: dict[str, Any], fields: dict[str, Any]
) -> None:
    """Empty list items are preserved and match no pod.

    Removing them could leave an empty list, which admits every pod.
    """
    async with leaderlease.connect(node.endpoint) as client:
        await client.declare(NAME, **arguments)
    spec = (await quorum.received(wire.DeclareRequest)).spec
    assert {field: getattr(spec, field) for field in fields} == fields


@pytest.mark.parametrize(
    "arguments",
    [
        *({"identities": value} for value in ("", None, [""], ["\n"], ["alice", ""], [None], b"")),
        *({"service_accounts": value} for value in ("", None, [None], "billing")),
        *({"pods": value} for value in ("", [None])),
        *({"mode": value} for value in ("", " ")),
    ],
    ids=repr,
)
async def test_declare_rejects_empty_or_malformed_restrictions(
    quorum: FakeQuorum, node: FakeNode, arguments: dict[str, Any]
) -> None:
    async with leaderlease.connect(node.endpoint) as client:
        with raises(leaderlease.ConfigError, *arguments):
            await client.declare(NAME, **arguments)
    assert not quorum.specs


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.list("x" * 300),
        lambda client: client.list("shop/\n"),
        lambda client: client.list(UID),
    ],
)
async def test_list_is_empty_for_prefix_that_matches_no_lease(
    quorum: FakeQuorum, node: FakeNode, call: Callable[[Any], Any]
) -> None:
    quorum.take(NAME, BOB)
    async with leaderlease.connect(node.endpoint) as client:
        assert await call(client) == []
        assert len(await client.list()) == 1


@pytest.mark.parametrize(
    "given",
    [["a:1\n", " b:2\r\n"], {"a:1": "near", "b:2": "far"}, "a:1," + " " * 30_000 + "b:2"],
    ids=["lines", "mapping", "blanks"],
)
def test_endpoints_are_parsed_from_lines_mappings_and_padded_strings(given: Any) -> None:
    assert parse_endpoints(given) == (("a", 1), ("b", 2))


def test_tls_true_enables_certificate_and_hostname_verification(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, _, ca = issue_files(trustme.CA(), tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(ca))
    context = Credentials(True).tls
    assert context is not None
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
    assert ssl.PEM_cert_to_DER_cert(ca.read_text()) in context.get_ca_certs(binary_form=True)
