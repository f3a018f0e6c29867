"""``leaderlease declare`` changes only the rules that it names, at real nodes."""

import shlex
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease import Client, blocking
from leaderlease.wire.spec import Spec
from support.commands import Cli
from support.refusals import names, refused

NAME = "rules/lease"
IDENTITIES = (
    "Doe, Jane",
    "it's $HOME; `id`",
    "CN=a,O=\u00e4",
    "two  spaces",
    "-a",
    "soft\u00adhyphen",
    "https://pod:80/a?b=c",
)
RULES: list[tuple[dict[str, Any], str, str]] = [
    ({"duration": "never", "identities": IDENTITIES}, "--identity", "--duration 3s --remove identities"),
    ({"duration": "never"}, "--duration never", "--duration 3s"),
    ({"lock_delay": "2s"}, "--lock-delay 2s", "--lock-delay 0s"),
    ({"mode": "Paused"}, "--mode Paused", "--mode Active"),
    ({"renew_deadline": "2s"}, "--renew-deadline 2s", "--renew-deadline 0s"),
    ({"retry_period": "1s"}, "--retry-period 1s", "--retry-period 0s"),
    ({"preference": "Ordinal", "no_failback": "1h"}, "--no-failback 1h", "--preference None --no-failback 0s"),
]


@pytest.fixture
def client(endpoints: str) -> Iterator[blocking.Client]:
    with blocking.connect(endpoints) as connected:
        yield connected


def advised(error: str) -> list[str]:
    return shlex.split(error[error.index("leaderlease declare") :])[1:]


@pytest.mark.parametrize(("rule", "named", "removal"), RULES, ids=[named for _, named, _ in RULES])
def test_rule_is_removed_only_by_a_command_that_names_it(
    ask: Cli, cli: Cli, client: blocking.Client, rule: dict[str, Any], named: str, removal: str
) -> None:
    client.declare(NAME, **rule)
    before = client.declaration(NAME)
    ran = ask("declare", NAME)
    refused(ran, 2, (NAME, named))
    assert client.declaration(NAME) == before
    assert cli(*advised(ran.err)).code == 0
    assert client.declaration(NAME).spec == before.spec
    assert ask("declare", NAME, *removal.split()).code == 0
    assert client.declaration(NAME).spec == Spec(3_000)


def test_advised_command_makes_the_change_and_keeps_the_rest(cli: Cli, endpoints: str, client: blocking.Client) -> None:
    client.declare(NAME, duration="never", identities=IDENTITIES, mode="Paused", pods=["uid"])
    ran = cli("declare", NAME, "--mode", "Active", "--remove", "pods", "--endpoints", endpoints)
    assert f"--endpoints={endpoints}" in advised(ran.err)
    assert cli(*advised(ran.err)).code == 0
    assert client.declaration(NAME).spec == Spec(None, identities=IDENTITIES)


def test_no_command_is_advised_if_an_omitted_option_cannot_stay(ask: Cli, client: blocking.Client) -> None:
    client.declare(NAME, duration="30s", renew_deadline="20s")
    ran = ask("declare", NAME, "--duration", "5s")
    refused(ran, 2, ("--renew-deadline 20s", "5s"))
    assert "leaderlease declare" not in ran.err


def test_fields_without_an_option_stay_until_they_are_removed(ask: Cli, client: blocking.Client) -> None:
    client.declare(NAME, service_accounts=["web"], pods=[], source="tool")
    spec = Spec(5_000, service_accounts=("web",), pods=(), source="tool")
    names(ask("declare", NAME, "--duration", "5s").out, "web", "pods")
    for field, default in (("service_accounts", ()), ("pods", None), ("source", "")):
        assert client.declaration(NAME).spec == spec
        assert ask("declare", NAME, "--duration", "5s", "--remove", field).code == 0
        spec = replace(spec, **{field: default})
    assert client.declaration(NAME).spec == Spec(5_000)


def test_kept_source_does_not_let_a_single_lease_become_a_set(ask: Cli, client: blocking.Client) -> None:
    client.declare(NAME, source="kubernetes")
    refused(ask("declare", NAME, "--shards", "4"), 77, "single lease")


def test_identities_cannot_be_both_given_and_removed(ask: Cli) -> None:
    refused(ask("declare", NAME, "--identity", "a", "--remove", "identities"), 2, ("--identity", "--remove"))


@pytest.mark.parametrize("is_declared", [True, False])
def test_rule_that_is_added_between_the_check_and_the_write_stays(
    ask: Cli, client: blocking.Client, monkeypatch: pytest.MonkeyPatch, is_declared: bool
) -> None:
    name, read = f"rules/race-{is_declared:d}", Client.declaration
    if is_declared:
        client.declare(name)

    async def read_then_restrict(reader: Client, name: str) -> Any:
        monkeypatch.setattr(Client, "declaration", read)
        found = await read(reader, name)
        await reader.declare(name, identities=["alice"])
        return found

    monkeypatch.setattr(Client, "declaration", read_then_restrict)
    refused(ask("declare", name, "--mode", "Paused"), 77, "generation")
    assert client.declaration(name).spec == Spec(3_000, identities=("alice",))
