"""Commands have the output and exit codes for keys and shards that they had in the latest release."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from compat.promises import PROMISES, Problems
from compat.shell import Shell
from leaderlease import blocking
from support.durations import LONG_LEASE
from support.processes import Quorum


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """A separate quorum, because a node with sets has more metrics than ``test_http_node.py`` may record."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as started:
        yield started


@pytest.fixture
def client(quorum: Quorum) -> Iterator[blocking.Client]:
    with blocking.connect(quorum.endpoints) as connected:
        yield connected


def test_json_output_for_a_set_of_keys_is_backward_compatible(shell: Shell, client: blocking.Client) -> None:
    declared = shell.json("declare", "cli/jobs", "--keys", "--duration", LONG_LEASE)
    assert declared["keys"] is True
    PROMISES.check_shape("cli.declare --keys", declared)
    client.acquire("cli/jobs/vacant", "alice").release()
    with client.lead("cli/jobs/held", "alice"):
        held = shell.json("get", "cli/jobs")
        assert [item["name"] for item in held["items"]] == ["cli/jobs/held"]
        PROMISES.check_shape("cli.get SET", held)
        assert shell.run("get", "cli/jobs/", "-o", "name").out.split() == ["cli/jobs/held", "cli/jobs/vacant"]
        PROMISES.check_shape("cli.get NAME", shell.json("get", "cli/jobs/held"))
        PROMISES.check_shape("cli.verify", shell.json("verify", "cli/jobs/held", "1"))
        PROMISES.check_shape("cli.why of keys", shell.json("why", "cli/jobs"))
        PROMISES.check_shape("cli.why of a key", shell.json("why", "cli/jobs/held"))
        assert shell.run("run", "--lease", "cli/jobs/held", "--wait", "1", "--", "true").code == 75


def test_json_output_for_a_set_of_shards_is_backward_compatible(shell: Shell, client: blocking.Client) -> None:
    declared = shell.json("declare", "cli/queues", "--shards", "2", "--duration", LONG_LEASE)
    assert declared["shards"] == 2
    PROMISES.check_shape("cli.declare --shards", declared)
    PROMISES.check_shape("cli.why of vacant shards", shell.json("why", "cli/queues", exit_code=77))
    for part in ("seat-0", "0", "1"):
        client.acquire(f"cli/queues/{part}", "alice")
    owned = shell.json("get", "cli/queues")
    assert [item["name"] for item in owned["items"]] == ["cli/queues/0", "cli/queues/1"]
    PROMISES.check_shape("cli.get SET", owned)
    PROMISES.check_shape("cli.why of shards", shell.json("why", "cli/queues"))
    assert shell.run("declare", "cli/queues", "--shards", "3").code == 77
    PROMISES.check_shape("cli.withdraw", shell.json("withdraw", "cli/queues"))


def test_backup_of_sets_from_each_release_restores_their_kind_and_count(
    shell: Shell, client: blocking.Client, tmp_path: Path
) -> None:
    client.declare("backup/jobs", keys=True)
    client.declare("backup/queues", shards=16)
    backup = shell.json("declarations")
    backup["items"] = [item for item in backup["items"] if item["name"].startswith("backup/")]

    def losses(old: Any, new: Any) -> Problems:
        ran = Shell(tmp_path, empty.endpoints).run("declarations", "--apply", "-", stdin=json.dumps(old))
        if ran.code:
            yield "declarations --apply", ran.err
        with blocking.connect(empty.endpoints) as restored:
            if (found := restored.declared()) != client.declared("backup/"):
                yield "declarations --apply", f"restores {found}"

    with Quorum(tmp_path, 1) as empty:
        PROMISES.check("backups", "sets", backup, losses)
    for item in backup["items"]:
        PROMISES.check_shape(f"cli.declarations {item['name']}", item)
