"""Disks that may not vote: blank, rolled back, copied, damaged, another member's, and of an earlier era."""

import shutil
import socket
from pathlib import Path
from uuid import uuid4

import pytest

from leaderlease.errors import CorruptRecord, Excluded, WrongDirectory
from leaderlease.node.engine.members.changes import Wanted
from leaderlease.node.lifecycle.decision import Join
from leaderlease.node.peer_directory import EXCLUDED
from leaderlease.paxos.membership import first_configuration
from leaderlease.storage.aside import MOVING, SET_ASIDE, set_aside
from leaderlease.storage.directory import DATABASE
from leaderlease.storage.inspect import inspect
from leaderlease.wire.session import Refused
from support.disks import Owner
from support.nodes import CLUSTER
from support.three import Three, running
from support.waiting import until_async

DAMAGE = b"no database"


@running
async def test_a_blank_disk_makes_a_learner(three: Three) -> None:
    """Although the node has --bootstrap."""
    shutil.rmtree(three.data[2])
    await three.start(2)
    assert await three.is_learner(2)


@running
async def test_a_learner_that_was_given_outdated_members_finds_the_present_ones(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only a removed node answered at its start, and none of the members that it named is left."""
    changes = three.nodes[0].changes
    assert changes is not None
    changes.change(Wanted(remove=("node-2",)))
    await until_async(lambda: three.nodes[0].hello().epoch == three.nodes[1].hello().epoch == 2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        outdated = first_configuration(CLUSTER, {str(uuid4()): ("gone", f"127.0.0.1:{silent.getsockname()[1]}")})
        monkeypatch.setattr("leaderlease.node.lifecycle.start.decide", lambda facts: Join(outdated))
        monkeypatch.setattr("leaderlease.node.node.ASK_PEERS_S", 0.05)
        shutil.rmtree(three.data[2])
        await three.start(2)
        assert await three.is_learner(2)


@running
async def test_a_rolled_back_disk_is_set_aside(three: Three, tmp_path: Path) -> None:
    """A copy of a disk that has run since is the same case."""
    shutil.copytree(three.data[2], tmp_path / "snapshot")
    await three.start(2)
    await three.joined()
    await three.stop(2)
    three.data[2] = tmp_path / "snapshot"
    await three.start(2)
    assert await three.is_learner(2)
    assert inspect(three.data[2] / SET_ASIDE).epoch == 1


@running
async def test_one_witness_ends_a_vote_but_only_a_majority_has_the_disk_set_aside(three: Three) -> None:
    """Refusals for other reasons do not count."""
    node = three.nodes[0]
    one, other = (link.member for link in node.peers.links.values())
    node.peers.on_refused(other, Refused("refused", "no"))
    assert node.standing().state == "voting"
    node.peers.on_refused(one, Refused(EXCLUDED, "no"))
    with pytest.raises(Excluded):
        await three.ended(0)
    three.launch(0)
    await three.waits(0, "restored or copied")
    assert not (three.data[0] / SET_ASIDE).exists()
    await three.start(2)
    await three.started(0)
    assert inspect(three.data[0] / SET_ASIDE).epoch == 1


@running
async def test_a_damaged_disk_is_set_aside_on_request(three: Three) -> None:
    """Without the flag the node exits, and the data stays."""
    (three.data[2] / DATABASE).write_bytes(DAMAGE)
    with pytest.raises(CorruptRecord):
        await three.start(2)
    await three.start(2, replace_damaged=True)
    assert await three.is_learner(2)
    assert (three.data[2] / SET_ASIDE / DATABASE).read_bytes() == DAMAGE


@running
async def test_the_disk_of_a_removed_member_is_set_aside_on_request(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So that a node can return with its old volume."""
    monkeypatch.setattr("leaderlease.node.node.MOVED_LINGER_S", 0.0)
    await three.start(2, replace_damaged=True)
    await three.joined()
    changes = three.nodes[0].changes
    assert changes is not None
    changes.change(Wanted(remove=("node-2",)))
    with pytest.raises(Excluded):
        await three.ended(2)
    await three.start(2)
    assert await three.is_learner(2)


@running
async def test_the_disk_of_another_member_is_set_aside_only_while_a_majority_works(three: Three) -> None:
    """Without that member, its disk may be the only way back to a majority."""
    await three.stop(1)
    shutil.copytree(three.data[1], three.data[2], dirs_exist_ok=True)
    with pytest.raises(WrongDirectory, match="--replace-damaged"):
        await three.start(2, replace_damaged=True)
    await three.start(1)
    await until_async(lambda: three.nodes[1].is_serving)
    await three.start(2, replace_damaged=True)
    assert await three.is_learner(2)


@running
async def test_disks_of_a_cluster_that_was_given_up_are_set_aside(three: Three, tmp_path: Path) -> None:
    """Whole ones, as after a restore of all nodes, and a damaged one. Afterwards --era is not needed."""
    await three.stop(0, 1)
    (three.data[2] / DATABASE).write_bytes(DAMAGE)
    await three.start(0, 1, 2, era=1, replace_damaged=True, known_clusters=tmp_path / "known")
    await three.stop(0, 1, 2)
    found = inspect(three.data[0]).configuration
    assert found is not None
    assert (found.floor, inspect(three.data[0] / "before-era-1").epoch) == (1 << 40, 1)
    await three.start(0)
    assert three.nodes[0].standing().configuration == found
    (three.data[2] / DATABASE).write_bytes(DAMAGE)
    with pytest.raises(CorruptRecord):
        await three.start(2, era=1, replace_damaged=True, known_clusters=tmp_path / "known")


def test_an_interrupted_move_is_completed_and_one_folder_is_kept(tmp_path: Path) -> None:
    """The member whose files were being moved never starts again."""
    Owner().open(tmp_path).close()
    set_aside(tmp_path, "before-era-1")
    moved = Owner().open(tmp_path)
    moved.close()
    (tmp_path / f"{MOVING}{SET_ASIDE}").mkdir()
    Owner().open(tmp_path).close()
    assert [path.name for path in tmp_path.iterdir() if path.is_dir()] == [SET_ASIDE]
    assert inspect(tmp_path / SET_ASIDE).identity == moved.identity != inspect(tmp_path).identity
