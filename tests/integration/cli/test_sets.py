"""The commands with sets of keys and shards, and with their parts, at real nodes."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.cli.test_why import follow, lacks, until_reason, why
from leaderlease import LeaseRefused, blocking, connect
from leaderlease.cli import dev_board
from leaderlease.client import queries
from leaderlease.diagnosis.sets import PAGES_MAX
from support.commands import Candidate, Cli
from support.durations import LONG_LEASE
from support.keys import BAD_KEYS, refusal_of
from support.processes import Quorum
from support.refusals import names, refused
from support.waiting import PATIENCE_S, until


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Nodes for this file only, because a set of shards would stay in the lists of other tests."""
    with Quorum(tmp_path_factory.mktemp("sets"), 3) as made:
        yield ",".join(made.endpoints)


@pytest.fixture
def client(endpoints: str) -> Iterator[blocking.Client]:
    with blocking.connect(endpoints, timeout=PATIENCE_S) as made:
        yield made


def test_declare_and_withdraw_report_the_count_that_the_nodes_keep(ask: Cli, endpoints: str) -> None:
    names(ask("declare", "kept/queues", "--shards", "16").out, "16 shards")
    ran = ask("declare", "kept/queues", "--duration", "5s", "-o", "json")
    assert (json.loads(ran.out)["shards"], ran.err) == (16, "")
    refused(ask("declare", "kept/queues", "--shards", "8"), 77, ("16", "8"))
    names(ask("withdraw", "kept/queues").err, "16 shards", "Paused")
    answer = why(ask, "kept/queues", endpoints)
    assert (answer["reason"], "--shards 16" in answer["command"]) == ("Paused", True)
    follow(ask, answer)
    assert why(ask, "kept/queues", endpoints)["reason"] == "NoCandidate"


def test_declare_ignores_the_variable_of_the_sidecar(ask: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEADERLEASE_SHARDS", "4")
    assert not {"keys", "shards"} & json.loads(ask("declare", "kept/single", "-o", "json").out).keys()


@pytest.mark.parametrize(
    ("line", "what"),
    [
        ("declare bad/a --shards 0", ("--shards", "'0'", "256")),
        ("declare bad/a --shards 257", ("--shards", "'257'", "256")),
        ("declare bad/a --shards queues", ("--shards", "'queues'")),
        ("declare bad/a --shards 2 --keys", ("shards", "keys")),
        ("declare bad/a --keys --duration never", ("keys", "never")),
        ("declare bad/a/key", "'bad/a/key'"),
        ("withdraw bad/a/key", "'bad/a/key'"),
        ("get bad/A/", "bad/A"),
        ("why bad/a/", "'bad/a/'"),
        ("why bad/a/k\x01y", ("bad/a/k", "512")),
    ],
)
def test_bad_input_is_named_and_declares_nothing(ask: Cli, client: blocking.Client, line: str, what: str) -> None:
    refused(ask(*line.split()), 2, what)
    assert client.declaration("bad/a").spec is None


def test_backup_keeps_the_kind(ask: Cli, client: blocking.Client, tmp_path: Path) -> None:
    for name, kind in (("a", {"keys": True}), ("b", {"shards": 3}), ("c", {})):
        client.declare(f"saved/{name}", **kind)
    items = [one for one in json.loads(ask("declarations", "-o", "json").out)["items"] if "saved/" in one["name"]]
    assert [(one["keys"], one["shards"]) for one in items] == [(True, 0), (False, 3), (False, 0)]
    file = tmp_path / "backup"
    file.write_text(json.dumps({"items": items}).replace("saved/", "restored/"))
    assert ask("declarations", "--apply", str(file)).code == 0
    for name in "abc":
        assert client.declaration(f"restored/{name}").spec == client.declaration(f"saved/{name}").spec
    names(ask("declarations").out, "SET", "3 shards")
    file.write_text(json.dumps({"items": items}).replace("saved/c", "saved/a/key"))
    refused(ask("declarations", "--apply", str(file)), 2, ("item 3", "saved/a/key"))


def test_key_is_a_lease_and_its_set_is_not(ask: Cli, client: blocking.Client, endpoints: str) -> None:
    client.acquire("keys/jobs", "former").release()
    assert ask("declare", "keys/jobs", "--keys", "--duration", LONG_LEASE).code == 0
    assert [why(ask, name, endpoints)["code"] for name in ("keys/jobs", "keys/jobs/A:1")] == [0, 77]
    refused(ask("get", "keys/jobs/A:1"), 1, "get keys/jobs/")
    client.acquire("keys/jobs/done", "alice").release()
    term = str(client.acquire("keys/jobs/A:1", "alice").term)

    until("the held key is listed", lambda: ask("get", "keys/jobs", "-o", "name").out == "keys/jobs/A:1\n")
    assert ask("get", "keys/jobs/", "-o", "name").out.split() == ["keys/jobs/A:1", "keys/jobs/done"]
    _, row = ask("get", "--prefix", "keys/").out.splitlines()
    names(row, "keys/jobs", "locks by key")
    until("why names the holder", lambda: lacks(why(ask, "keys/jobs", endpoints)) == {"alice": "Held"})
    assert why(ask, "keys/jobs/A:1", endpoints)["holder"]["name"] == "alice"
    assert ask("verify", "keys/jobs/A:1", term).code == 0

    nonce = json.loads(ask("get", "keys/jobs/A:1", "-o", "json").out)["holder"]["nonce"]
    refused(ask("verify", "keys/jobs", term), 76, "locks by key")
    refused(ask("transfer", "keys/jobs"), 77, "locks by key")
    refused(ask("release", "keys/jobs", "--nonce", nonce), 77, "locks by key")
    assert ask("release", "keys/jobs/A:1", "--nonce", nonce, "--ended").code == 0
    until_reason(ask, "keys/jobs/A:1", endpoints, "Free")


def test_commands_take_any_text_as_a_key(ask: Cli, client: blocking.Client, endpoints: str) -> None:
    name = "text/jobs/-\u202e<b> https://example.org/"
    client.declare("text/jobs", keys=True, duration=LONG_LEASE)
    lease = client.acquire(name, "alice")
    assert ask("get", f" {name}\n", "-o", "name").out == f"{lease.name}\n"
    assert why(ask, name, endpoints)["holder"]["name"] == "alice"
    assert ask("verify", name, str(lease.term)).code == 0
    assert ask("transfer", name, "--wait", "0").code == 0
    assert ask("release", name, "--nonce", lease.nonce, "--ended").code == 0
    for key in BAD_KEYS:
        refused(ask("why", f"text/jobs/{key}"), 2, refusal_of(f"text/jobs/{key}"))


def test_why_counts_the_shards_of_each_owner(ask: Cli, client: blocking.Client, endpoints: str) -> None:
    client.declare("owned/queues", shards=11, duration=LONG_LEASE, identities=["alice"])
    assert why(ask, "owned/queues", endpoints)["reason"] == "NoCandidate"
    with pytest.raises(LeaseRefused):
        client.acquire("owned/queues/seat-0", "bob")
    follow(ask, until_reason(ask, "owned/queues", endpoints, "NotAdmitted"))

    client.acquire("owned/queues/seat-0", "bob")
    for part in ("seat-1", *range(10)):
        client.acquire(f"owned/queues/{part}", "alice")
    until("ten shards are counted", lambda: "10 of 11" in why(ask, "owned/queues", endpoints)["message"])
    answer = until_reason(ask, "owned/queues/10", endpoints, "Electing")
    assert (answer["code"], lacks(answer)) == (77, {"alice": "Held", "bob": "Waiting"})

    client.acquire("owned/queues/10", "bob")
    answer = until_reason(ask, "owned/queues", endpoints, "Healthy")
    assert (answer["code"], answer["holder"]) == (0, None)
    names(answer["message"], "alice (10)", "bob (1)")
    shards = [f"owned/queues/{shard}" for shard in range(11)]
    until("the shards are listed in order", lambda: ask("get", "owned/queues", "-o", "name").out.split() == shards)
    refused(ask("transfer", "owned/queues/0", "--to", "bob"), 2, ("--to", "bob"))


@pytest.mark.slow
def test_why_names_what_is_wrong_with_the_name_of_a_part(ask: Cli, client: blocking.Client, endpoints: str) -> None:
    client.declare("parts/single")
    client.declare("parts/queues", shards=4)
    cases = {"single/a": "single lease", "queues/4": "0 to 3", "queues/01": "0 to 3", "queue/1": "parts/queues"}
    for name, words in cases.items():
        answer = why(ask, f"parts/{name}", endpoints)
        reason = "NotDeclared" if name == "queue/1" else "SetMismatch"
        assert (answer["reason"], answer["code"], words in answer["message"]) == (reason, 77, True)
    follow(ask, why(ask, "parts/accounts/a", endpoints))
    assert why(ask, "parts/accounts/a", endpoints)["reason"] == "Free"
    with pytest.raises(LeaseRefused):
        client.acquire("parts/queues", "alice")
    assert why(ask, "parts/queues", endpoints)["reason"] == "SetMismatch"


@pytest.mark.slow
def test_why_stops_counting_keys_and_says_so(
    ask: Cli, client: blocking.Client, endpoints: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queries, "PAGE_ITEMS", 1)
    client.declare("many/jobs", keys=True, duration=LONG_LEASE)
    for key in range(PAGES_MAX + 1):
        client.acquire(f"many/jobs/seat-{key}", "alice")
    until("the count is cut", lambda: f"at least {PAGES_MAX} keys" in why(ask, "many/jobs", endpoints)["message"])


@pytest.mark.slow
def test_watch_of_a_set_shows_the_transfer_of_a_key(ask: Cli, client: blocking.Client, endpoints: str) -> None:
    client.declare("watched/jobs", keys=True, duration=LONG_LEASE)
    command = [sys.executable, "-m", "leaderlease", "get", "watched/jobs", "-w"]
    with (
        Candidate(endpoints, "watched/jobs/a", "alice"),
        subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch,
    ):
        try:
            assert any("alice" in line for line in watch.stdout)
            with Candidate(endpoints, "watched/jobs/a", "bob"):
                until("bob waits", lambda: "bob" in lacks(why(ask, "watched/jobs/a", endpoints)))
                assert ask("transfer", "watched/jobs/a", "--to", "bob").code == 0
                assert any("bob" in line for line in watch.stdout)
        finally:
            watch.kill()


def test_table_of_dev_has_the_held_keys(client: blocking.Client, endpoints: str) -> None:
    async def listed() -> list[str]:
        async with connect(endpoints) as reader:
            return [info.name for info in await dev_board._read(reader) if info.name.startswith("board/")]

    client.declare("board/jobs", keys=True, duration=LONG_LEASE)
    client.acquire("board/jobs/done", "alice").release()
    with client.acquire("board/jobs/running", "alice"):
        until("only the held key is listed", lambda: asyncio.run(listed()) == ["board/jobs/running"])


def test_withdrawn_keys_can_become_a_single_lease(ask: Cli, client: blocking.Client) -> None:
    for line in ("declare changed/jobs --keys", "withdraw changed/jobs", "declare changed/jobs"):
        ask(*line.split())
    assert client.acquire("changed/jobs", "alice").release()
