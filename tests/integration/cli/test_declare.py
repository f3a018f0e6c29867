"""``leaderlease declare`` and the SDK change only the rules that they name, at real nodes."""

import ast
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from leaderlease import Client, ConfigError, LeaseRefused, blocking
from leaderlease.wire.spec import Spec
from support.commands import Cli
from support.durations import LONG_LEASE
from support.refusals import names, raises, refused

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
        connected.withdraw(NAME)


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


OF_SDK: list[dict[str, Any]] = [
    {"duration": "never", "identities": IDENTITIES},
    {"lock_delay": "2s", "mode": "Paused"},
    {"renew_deadline": "2s", "retry_period": "1s"},
    {"preference": "Ordinal", "no_failback": "1h"},
    {"service_accounts": ["web"], "pods": [], "source": "tool"},
]


@pytest.mark.parametrize("rules", OF_SDK, ids=["-".join(rules) for rules in OF_SDK])
def test_sdk_refuses_to_omit_a_rule_and_advises_the_arguments_that_keep_it(
    client: blocking.Client, rules: dict[str, Any]
) -> None:
    name = f"sdk/{next(iter(rules)).replace('_', '-')}"
    client.declare(name, **rules)
    before = client.declaration(name)
    for omitted in rules:
        with raises(ConfigError, name, f"{omitted}="):
            client.declare(name, **{key: value for key, value in rules.items() if key != omitted})
    with pytest.raises(ConfigError) as raised:
        client.declare(name)
    assert client.declaration(name) == before
    call = ast.parse(f"f({str(raised.value).partition('declared with ')[2].partition(', which')[0]})", mode="eval").body
    client.declare(name, **{word.arg: ast.literal_eval(word.value) for word in call.keywords})
    assert client.declaration(name).spec == before.spec


def test_sdk_removes_a_rule_that_it_names_or_whose_generation_it_names(client: blocking.Client) -> None:
    name = "sdk/removed"
    client.declare(name, duration="never", mode="Paused", pods=["uid"], identities=["alice"])
    generation = client.declare(name, duration=3, mode="Active", pods=None, identities=["bob"])
    assert client.declaration(name).spec == Spec(3_000, identities=("bob",))
    client.declare(name, after=generation)
    assert client.declaration(name).spec == Spec(3_000)


def test_sdk_keeps_the_rules_of_a_single_lease_that_its_source_turns_into_a_set(client: blocking.Client) -> None:
    client.declare("sdk/turned", identities=["alice"])
    with raises(ConfigError, "identities="):
        client.declare("sdk/turned", keys=True, source="tool")


@pytest.mark.parametrize("writer", ["sdk", "file"])
def test_rule_that_is_added_after_the_check_of_the_sdk_or_a_file_stays(
    ask: Cli, client: blocking.Client, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, writer: str
) -> None:
    name, read = f"rules/race-{writer}", Client.declaration

    async def read_then_restrict(reader: Client, name: str) -> Any:
        monkeypatch.setattr(Client, "declaration", read)
        found = await read(reader, name)
        await reader.declare(name, identities=["alice"])
        return found

    monkeypatch.setattr(Client, "declaration", read_then_restrict)
    if writer == "sdk":
        with raises(LeaseRefused, "generation"):
            client.declare(name, duration=5)
    else:
        (tmp_path / "file").write_text(f"items: [{{name: {name}, duration_ms: 5000}}]")
        refused(ask("declarations", "--apply", tmp_path / "file"), 77, "generation")
    assert client.declaration(name).spec == Spec(3_000, identities=("alice",))


def test_held_lease_becomes_a_set_by_no_way_until_it_is_released(
    ask: Cli, client: blocking.Client, tmp_path: Path
) -> None:
    name, file = "in-use/lease", tmp_path / "file"
    file.write_text(
        f"items: [{{name: in-use/first, duration_ms: 3000}}, {{name: {name}, duration_ms: 3000, keys: true}}]"
    )
    with client.acquire(name, "alice", duration=LONG_LEASE):
        refused(ask("declare", name, "--keys"), 77, (name, "keys", "alice"))
        refused(ask("declarations", "--apply", file), 77, (name, "keys", "alice"))
        with raises(LeaseRefused, name, "shards", "alice"):
            client.declare(name, shards=4)
        assert not client.declared("in-use/")
    assert ask("declarations", "--apply", file).code == 0
