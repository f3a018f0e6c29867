"""Membership changes, compaction and recovery stay compatible with the latest release in the CLI, SDK and HTTP API."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import leaderlease
from compat.mixed import CLUSTER, mixed_quorum
from compat.promises import PROMISES
from compat.sdk import fields
from compat.shell import Shell
from leaderlease import blocking
from support.processes import Quorum
from support.sidecars import ask
from support.waiting import PATIENCE_S, until

ERA = 1 << 40
"""The terms of era n are above n times this."""


@contextlib.contextmanager
def locked(quorum: Quorum) -> Iterator[None]:
    """Hold a permanent lock, and check after the block that its term is still current."""
    with blocking.connect(quorum.endpoints[:2]) as client:
        lock = client.acquire("members/lock", "alice", duration="never")
        client.acquire("members/vacant", "alice").release()
        yield
        assert client.verify("members/lock", lock.term)


@pytest.fixture(scope="module")
def unchanged(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """A quorum with one non-voting learner, shared by the tests that do not modify it."""
    with mixed_quorum(tmp_path_factory.mktemp("unchanged")) as quorum, locked(quorum):
        quorum.join(quorum.add())
        yield quorum


@pytest.fixture
def quorum(tmp_path: Path) -> Iterator[Quorum]:
    """A new quorum."""
    with mixed_quorum(tmp_path / "quorum") as started:
        yield started


def check_command(quorum: Quorum, line: str, *, epoch: int, members: int) -> None:
    """Run a ``leaderlease quorum`` command, and check the JSON keys and the membership in its output."""
    words = line.split()
    found = Shell(quorum.folder, quorum.endpoints[:2]).json("quorum", *words)
    PROMISES.check_shape(f"cli.quorum {words[0]}", found)
    assert found["epoch"] == epoch
    assert [node["role"] for node in found["nodes"]].count("Member") == members


def post(quorum: Quorum, body: Any, status: int, **headers: str) -> Any:
    """Send ``POST /v1/members``, check the response's status code and JSON keys, and return the response."""
    headers = {"Content_Type": "application/json", **headers}
    reply = ask(quorum.nodes[0].http_port, "POST", "/v1/members", json.dumps(body), **headers)
    PROMISES.check_reply("http.node POST", "/v1/members", reply, status)
    return reply.json


@pytest.mark.parametrize("line", ["members", "status", "add node-3 --dry-run"])
def test_json_output_of_read_only_quorum_commands_is_backward_compatible(unchanged: Quorum, line: str) -> None:
    check_command(unchanged, line, epoch=1, members=3)


@pytest.mark.parametrize(("line", "code"), [("remove nobody", 2), (f"recover --give-up {CLUSTER}", 77)])
def test_exit_code_of_a_rejected_quorum_command_is_backward_compatible(unchanged: Quorum, line: str, code: int) -> None:
    ran = Shell(unchanged.folder, unchanged.endpoints[:2]).run("quorum", *line.split())
    assert ran.code == code, ran.err


@pytest.mark.parametrize(
    ("body", "headers", "status"),
    [
        pytest.param({"add": [], "remove": ["node-1"], "dry_run": True}, {}, 200, id="a dry run"),
        pytest.param({"remove": ["nobody"]}, {}, 400, id="an unknown node"),
        pytest.param({}, {"Host": "elsewhere.example"}, 403, id="another host"),
        pytest.param({}, {"Content_Type": "text/plain"}, 415, id="not JSON"),
    ],
)
def test_http_responses_to_dry_runs_and_rejected_requests_are_backward_compatible(
    unchanged: Quorum, body: Any, headers: dict[str, str], status: int
) -> None:
    post(unchanged, body, status, **headers)


def test_blocking_sdk_lists_members_and_supports_dry_runs(unchanged: Quorum) -> None:
    how: dict[str, Any] = {"dry_run": True, "timeout": PATIENCE_S, "on_progress": lambda members: None}
    with blocking.connect(unchanged.endpoints[:2]) as client:
        members = client.quorum.members()
        PROMISES.check_shape("sdk.Members", fields(members))
        assert client.quorum.remove("node-1", **how).epoch == members.epoch
        assert client.quorum.change(add=[], remove=["node-1"], **how).epoch == members.epoch
        assert client.quorum.compact(**how).epoch == members.epoch


def test_permanent_lock_survives_membership_changes_and_compaction(quorum: Quorum) -> None:
    with locked(quorum):
        quorum.join(spare := quorum.add())
        check_command(quorum, "add node-3", epoch=2, members=4)
        quorum.wait_ready()

        check_command(quorum, "remove node-3", epoch=3, members=3)
        assert spare.exit_code() == 79

        quorum.join(quorum.nodes[2])
        check_command(quorum, "replace node-2", epoch=4, members=3)
        quorum.wait_ready()

        check_command(quorum, "compact", epoch=5, members=3)


def test_repeated_compaction_request_compacts_only_once(quorum: Quorum) -> None:
    with locked(quorum):
        epoch = quorum.nodes[0].get("/v1/members")[1]["epoch"]
        until("the compaction ends", lambda: not post(quorum, {"compact": epoch}, 200)["step"])
        assert quorum.nodes[0].get("/v1/members")[1]["epoch"] == epoch + 1


async def test_sdk_membership_and_compaction_calls_accept_every_argument(quorum: Quorum) -> None:
    progress: list[Any] = []
    how: dict[str, Any] = {"dry_run": False, "timeout": PATIENCE_S, "on_progress": progress.append}
    quorum.join(quorum.add())
    async with leaderlease.connect(quorum.endpoints[:2]) as client:
        lock = await client.acquire("members/lock", "alice", duration="never")
        await (await client.acquire("members/vacant", "alice")).release()
        before = await client.quorum.members()
        with pytest.raises(leaderlease.ConfigError):
            await client.quorum.replace("node-1", **how)
        with pytest.raises(leaderlease.ConfigError):
            await client.quorum.add("nobody", **how)
        assert (await client.quorum.remove("node-2", dry_run=True)).epoch == before.epoch

        after = await client.quorum.change(add=["node-3"], remove=[before.member("node-2").uuid], **how)
        assert sorted(node.name for node in after.nodes if node.role == "Member") == ["node-0", "node-1", "node-3"]
        quorum.nodes[2].kill()

        lease = await client.acquire("members/vacant", "alice", timeout=PATIENCE_S)
        await lease.release()
        assert (await client.quorum.compact(**how)).floor >= lease.term > 1
        assert await client.verify("members/lock", lock.term)
    assert any(members.step for members in progress)
    for members in (before, *progress):
        PROMISES.check_shape("sdk.Members", fields(members))


def test_recover_command_prints_settings_that_restore_a_quorum_with_two_lost_disks(quorum: Quorum) -> None:
    survivor, *lost = quorum.nodes
    with blocking.connect(survivor.endpoint) as client:
        client.acquire("members/lock", "alice", duration="never")
        for node in lost:
            node.lose_disk()
    until("the last node is not ready", lambda: ask(survivor.http_port, "GET", "/readyz").status == 503)
    found = Shell(quorum.folder, [survivor.endpoint]).json("quorum", "recover", "--give-up", CLUSTER)
    PROMISES.check_shape("cli.quorum recover", found)

    survivor.kill()
    quorum.options = (*found["settings"], "--longest-grant", "0", "--locks-ended")
    quorum.start()
    with blocking.connect(quorum.endpoints) as client, client.lead("members/lock", "bob", timeout=PATIENCE_S) as lease:
        assert (client.status().era, lease.term // ERA) == (1, 1)
    PROMISES.check_shape(
        "cli.quorum confirm-locks", Shell(quorum.folder, quorum.endpoints).json("quorum", "confirm-locks", "1")
    )
