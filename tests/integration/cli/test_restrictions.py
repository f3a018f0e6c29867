"""Empty or wrongly split identities never change a declaration at real nodes."""

import json

import pytest

from leaderlease import blocking
from support.commands import Cli
from support.durations import LONG_LEASE
from support.refusals import raises, refused
from unit.cli.test_restrictions import NOTHING


@pytest.mark.parametrize("others", [(), ("--identity", "bob")])
@pytest.mark.parametrize("text", NOTHING)
def test_empty_identity_is_rejected_and_lease_declaration_is_unchanged(
    ask: Cli, endpoints: str, text: str, others: tuple[str, ...]
) -> None:
    assert ask("declare", "limits/a", "--identity", "alice").code == 0
    refused(ask("declare", "limits/a", *others, "--identity", text), 2, ("--identity", repr(text)))
    with blocking.connect(endpoints) as client:
        assert client.declared("limits/a")["limits/a"].identities == ("alice",)


@pytest.mark.parametrize("subject", ["CN=billing,O=shop", "CN=billing; O=shop", "CN = billing, O=shop", "x,O=shop"])
def test_identity_containing_equals_sign_is_not_split(ask: Cli, endpoints: str, subject: str) -> None:
    assert ask("declare", "limits/b", "--duration", LONG_LEASE, "--identity", subject).code == 0
    with blocking.connect(endpoints) as client:
        with raises(blocking.LeaseRefused, "O=shop"):
            client.try_acquire("limits/b", "O=shop")
        assert client.acquire("limits/b", subject).release()


@pytest.mark.parametrize(
    ("texts", "identities"),
    [
        (["a,b"], ["a", "b"]),
        (["a; b,", "web 1\n"], ["a", "b", "web 1"]),
        (["a,b", "CN=c,O=d\n"], ["a", "b", "CN=c,O=d"]),
        (['["Doe, Jane", "a;b", "CN=c,O=d"]'], ["Doe, Jane", "a;b", "CN=c,O=d"]),
        (["[blue]"], ["[blue]"]),
    ],
)
def test_identity_list_is_split_into_items(ask: Cli, texts: list[str], identities: list[str]) -> None:
    ran = ask("declare", "limits/c", "-o", "json", *(f"--identity={text}" for text in texts))
    assert json.loads(ran.out)["identities"] == identities
