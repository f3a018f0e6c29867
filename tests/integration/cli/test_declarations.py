"""Backing up and restoring lease declarations with ``leaderlease declarations``, against real nodes."""

import asyncio
import copy
import io
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from leaderlease import ConfigError, LeaseRefused, blocking, connect
from leaderlease.cli.declarations import REQUESTS_MAX
from leaderlease.client.queries import declare_spec
from leaderlease.wire.spec import Spec
from support.commands import Cli
from support.endpoints import declare
from support.refusals import raises, refused

EVERYTHING: dict[str, Any] = {
    "duration": "90s",
    "lock_delay": "1500ms",
    "identities": ["Doe, Jane", "no", "1e3", "\u00e4: b"],
    "mode": "Paused",
    "service_accounts": ["billing"],
    "pods": [],
    "source": "kubernetes",
    "renew_deadline": "1m",
    "retry_period": "10s",
    "preference": "Priority",
    "no_failback": "87600h",
}
KEPT, SERVED = "kept/controller", "kept/lock"
GOOD = {"name": "refused/good", "duration_ms": 1_000}


@pytest.mark.parametrize("form", ["json", "yaml"])
def test_applying_exported_declarations_restores_every_field(
    ask: Cli, endpoints: str, tmp_path: Path, form: str
) -> None:
    prefix, file = f"backup-{form}/", tmp_path / "backup"
    with blocking.connect(endpoints) as client:
        client.declare(f"{prefix}all", **EVERYTHING)
        for number in range(REQUESTS_MAX + 1):
            client.declare(f"{prefix}lock-{number}", duration="never")
        names = [f"{prefix}all", *(f"{prefix}lock-{number}" for number in range(REQUESTS_MAX + 1))]
        before = [client.declaration(name).spec for name in names]
        file.write_text(ask("declarations", "-o", form).out)
        client.withdraw(names[0])
        client.declare(names[-1], duration="1s")
        client.declare(f"{prefix}later")
        assert ask("declarations", "--apply", file).code == 0
        assert [client.declaration(name).spec for name in names] == before
        assert client.declaration(f"{prefix}later").spec is not None


def test_backup_neither_carries_nor_removes_the_mark_of_a_kubernetes_cluster(
    ask: Cli, endpoints: str, tmp_path: Path
) -> None:
    for name in ("marks/kept", "marks/restored"):
        declare(endpoints, name, Spec(3_000, source="kubernetes", source_cluster="east"))
    (file := tmp_path / "backup").write_text(backup := ask("declarations", "-o", "yaml").out)
    assert "source_cluster" not in backup
    with blocking.connect(endpoints) as client:
        client.withdraw("marks/restored")
        assert ask("declarations", "--apply", file).code == 0
        assert [client.declaration(f"marks/{name}").spec.source_cluster for name in ("kept", "restored")] == [
            "east",
            "",
        ]


def test_l21_backup_shows_replaces_but_applying_it_opens_no_declaration(
    ask: Cli, endpoints: str, tmp_path: Path
) -> None:
    async def declare_both() -> None:
        async with connect(endpoints) as client:
            await declare_spec(client, "sealed/open", Spec(16_000, replaces="kube-system/my.controller"))
            await declare_spec(client, "sealed/closed", Spec(16_000))

    asyncio.run(declare_both())
    header, *rows = ask("declarations").out.splitlines()
    assert "REPLACES" in header
    assert ["kube-system/my.controller" in row for row in rows if row.startswith("sealed/")] == [False, True]
    items = [item for item in json.loads(ask("declarations", "-o", "json").out)["items"] if "sealed/" in item["name"]]
    assert [item["replaces"] for item in items] == ["", "kube-system/my.controller"]
    (tmp_path / "backup").write_text(json.dumps({"items": items}))
    declare(endpoints, "sealed/open", Spec(16_000))
    applied = ask("declarations", "--apply", tmp_path / "backup")
    assert (applied.code, "sealed/open" in applied.err, "sealed/closed" in applied.err) == (0, True, False)
    with blocking.connect(endpoints) as client:
        assert client.declaration("sealed/open") == (Spec(16_000), 3)
    assert "REPLACES" not in ask("declarations").out


@pytest.fixture
def opened(endpoints: str) -> Iterator[blocking.Client]:
    """A client of a quorum in which the operator has opened the lease ``KEPT`` for Lease endpoints."""
    declare(endpoints, KEPT, Spec(16_000, replaces=SERVED))
    with blocking.connect(endpoints) as client:
        yield client
        client.withdraw(KEPT)


def test_l21_sdk_keeps_replaces_of_the_declaration_that_it_changes(opened: blocking.Client) -> None:
    generation = opened.declare(KEPT, duration="20s")
    assert opened.declaration(KEPT) == (Spec(20_000, replaces=SERVED), generation)
    opened.declare(KEPT, duration="30s", after=generation)
    with pytest.raises(LeaseRefused):
        opened.declare(KEPT, duration="40s", after=generation)
    assert opened.declaration(KEPT).spec == Spec(30_000, replaces=SERVED)


def test_l21_commands_keep_replaces_of_the_declaration_that_they_change(
    opened: blocking.Client, ask: Cli, tmp_path: Path
) -> None:
    declared = ask("declare", KEPT, "--duration", "20s")
    assert (declared.code, declared.err, opened.declaration(KEPT).spec) == (0, "", Spec(20_000, replaces=SERVED))
    item = {"name": KEPT, "duration_ms": 30_000, "replaces": SERVED}
    (tmp_path / "backup").write_text(json.dumps({"items": [item]}))
    applied = ask("declarations", "--apply", tmp_path / "backup")
    assert (applied.code, applied.err, opened.declaration(KEPT).spec) == (0, "", Spec(30_000, replaces=SERVED))


def test_declare_clears_replaces_only_if_it_is_told_to(opened: blocking.Client, ask: Cli) -> None:
    refused(ask("declare", KEPT, "--duration", "never"), 2, (SERVED, "--remove replaces"))
    assert opened.declaration(KEPT).spec == Spec(16_000, replaces=SERVED)
    assert ask("declare", KEPT, "--duration", "16s", "--remove", "replaces").code == 0
    assert opened.declaration(KEPT).spec == Spec(16_000)


def test_declarations_applied_from_stdin_appear_in_listing(ask: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    text = b"items:\n- {name: piped/x, duration_ms: 2000, identities: [a, b]}\n"
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text)))
    assert ask("declarations", "--apply", "-").out == "declarations applied: 1\n"
    listed = ask("declarations")
    assert ["piped/x", "2s", "Active", "a,", "b", "current"] in [line.split()[:6] for line in listed.out.splitlines()]
    assert listed.err == ""


@pytest.mark.parametrize(
    ("item", "why"),
    [
        (GOOD, "listed twice"),
        ("refused/x", "must have the fields 'name'"),
        ({"name": "refused/x"}, "duration_ms"),
        ({"name": "Bad Name", "duration_ms": 1_000}, "Bad Name"),
        ({"name": "refused/x", "duration_ms": "3s"}, "duration_ms: Expected `int | null`"),
        ({"name": "refused/x", "duration_ms": 1}, "duration"),
        ({"name": "refused/x", "duration_ms": 1_000, "identity": ["a"]}, "unknown field 'identity'"),
        ({"name": "refused/x", "duration_ms": 1_000, "renew_deadline_ms": 2_000}, "renew_deadline"),
        ({"name": "refused/x", "duration_ms": 1_000, "lock_delay_ms": 5}, "lock_delay"),
        ({"name": "refused/x", "duration_ms": 1_000, "identities": []}, "identities"),
        ({"name": "refused/x", "duration_ms": 1_000, "service_accounts": []}, "service_accounts"),
    ],
)
def test_nothing_is_applied_if_the_file_contains_an_invalid_item(
    ask: Cli, tmp_path: Path, item: object, why: str
) -> None:
    file = tmp_path / "backup.json"
    file.write_text(json.dumps({"items": [GOOD, item]}))
    ran = ask("declarations", "--apply", file)
    assert (ran.code, "item 2" in ran.err, why in ran.err) == (2, True, True), ran.err
    assert "refused/" not in ask("declarations", "-o", "name").out


def test_empty_value_of_any_field_is_refused(ask: Cli, tmp_path: Path) -> None:
    """A template leaves one for an unset variable. YAML reads it as null: a permanent lock, or every pod."""
    file = tmp_path / "backup.yaml"
    for field in ("name", *Spec.__struct_fields__):
        for item in (
            f"name: refused/x\n  duration_ms: 1000\n  {field}: # unset",
            f'{{"name": "refused/x", "duration_ms": 1000,\n\n  "{field}": }}',
        ):
            file.write_text(f"items:\n- {item}\n")
            refused(ask("declarations", "--apply", file), 2, ("line 4", field))
    assert "refused/" not in ask("declarations", "-o", "name").out


def test_null_still_declares_a_permanent_lock_for_every_pod(ask: Cli, endpoints: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("items:\n- {name: explicit/a, duration_ms: null, pods: ~, source: ''}\n")
    assert ask("declarations", "--apply", tmp_path / "file").code == 0
    with blocking.connect(endpoints) as client:
        assert client.declaration("explicit/a").spec == Spec(None)


@pytest.mark.parametrize("field", ["identities", "service_accounts"])
def test_sdk_refuses_an_empty_list_unless_it_was_read_from_a_declaration(endpoints: str, field: str) -> None:
    name = f"empty/{field.replace('_', '-')}"
    with blocking.connect(endpoints) as client:
        for empty in ([], (), set(), iter(())):
            with raises(ConfigError, field):
                client.declare(name, **{field: empty})
        assert client.declaration(name).spec is None
        client.declare(name)
        for spec in (client.declaration(name).spec, copy.deepcopy(client.declared(name)[name])):
            client.declare(name, mode="Paused", **{field: getattr(spec, field)})
        assert client.declaration(name).spec == Spec(3_000, mode="Paused")


@pytest.mark.parametrize("text", [None, "", "NAME  DURATION\n", "items: {", "[]"])
def test_apply_rejects_missing_or_malformed_file(ask: Cli, tmp_path: Path, text: str | None) -> None:
    file = tmp_path / "backup.yaml"
    if text is not None:
        file.write_text(text)
    ran = ask("declarations", "--apply", file)
    assert (ran.code, "backup.yaml" in ran.err) == (2, True), ran.err


def test_confirm_locks_command_rejects_a_wrong_recovery_counter(ask: Cli) -> None:
    assert ask("quorum", "confirm-locks", "0").code == 0
    ran = ask("quorum", "confirm-locks", "1")
    assert (ran.code, "in era 0, not 1" in ran.err) == (2, True)


def test_apply_reads_every_file_and_warns_about_a_conflict(ask: Cli, endpoints: str, tmp_path: Path) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    first.write_text(json.dumps({"items": [{"name": f"files/{name}", "duration_ms": 1_000} for name in "ab"]}))
    second.write_text(json.dumps({"items": [{"name": "files/b", "duration_ms": 2_000}]}))
    ran = ask("declarations", "--apply", first, "--apply", second)
    assert (ran.code, "files/a" in ran.err, "files/b" in ran.err) == (0, False, True)
    with blocking.connect(endpoints) as client:
        assert [client.declaration(f"files/{name}").spec for name in "ab"] == [Spec(1_000), Spec(2_000)]


@pytest.mark.parametrize(
    ("before", "item", "code", "named"),
    [
        ({"identities": ["alice"], "lock_delay": 10}, {}, 2, ('identities: ["alice"]', "lock_delay_ms: 10000")),
        ({"pods": ["uid"]}, {"is_carried": False}, 2, ('pods: ["uid"]',)),
        ({"shards": 4}, {"shards": 8}, 77, ("4 shards", "8 shards")),
    ],
    ids=["by-hand", "shortened-export", "count"],
)
def test_nothing_is_applied_if_an_item_cannot_replace_its_declaration(
    ask: Cli,
    endpoints: str,
    tmp_path: Path,
    before: dict[str, Any],
    item: dict[str, Any],
    code: int,
    named: tuple[str, ...],
) -> None:
    name, file = f"ruled/{next(iter(before))}", tmp_path / "file"
    file.write_text(json.dumps({"items": [GOOD, {"name": name, "duration_ms": 8_000, **item}]}))
    with blocking.connect(endpoints) as client:
        client.declare(name, **before)
        refused(ask("declarations", "--apply", file), code, (name, *named))
        assert (client.declaration(name).generation, client.declared("refused/")) == (1, {})


def test_item_changes_the_rules_that_it_names_and_keeps_the_kind(ask: Cli, endpoints: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("items: [{name: named/a, duration_ms: 8000, mode: Active, identities: [bob]}]")
    with blocking.connect(endpoints) as client:
        client.declare("named/a", keys=True, mode="Paused", identities=["alice"])
        assert ask("declarations", "--apply", tmp_path / "file").code == 0
        assert client.declaration("named/a").spec == Spec(8_000, identities=("bob",), keys=True)


def test_backup_of_the_first_release_with_backups_replaces_every_rule(
    opened: blocking.Client, ask: Cli, tmp_path: Path
) -> None:
    (tmp_path / "backup").write_text(
        f"items: [{{name: {KEPT}, duration_ms: null, lock_delay_ms: 0, identities: [], mode: Active, "
        "service_accounts: [], pods: null, source: '', renew_deadline_ms: 0, retry_period_ms: 0, preference: None, "
        "no_failback_ms: 0, is_carried: false}]"
    )
    opened.declare(KEPT, **{**EVERYTHING, "lock_delay": 0, "preference": "None", "no_failback": 0})
    assert ask("declarations", "--apply", tmp_path / "backup").code == 0
    assert opened.declaration(KEPT).spec == Spec(None)


def test_sdk_and_a_file_clear_replaces_only_if_they_replace_everything(
    opened: blocking.Client, ask: Cli, tmp_path: Path
) -> None:
    (tmp_path / "file").write_text(f"items: [{{name: {KEPT}, duration_ms: null}}]")
    refused(ask("declarations", "--apply", tmp_path / "file"), 2, (SERVED, "--remove replaces"))
    with raises(ConfigError, SERVED, "after="):
        opened.declare(KEPT, duration="never")
    opened.declare(KEPT, duration="never", after=opened.declaration(KEPT).generation)
    assert opened.declaration(KEPT).spec == Spec(None)
