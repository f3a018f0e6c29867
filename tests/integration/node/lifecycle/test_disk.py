"""Tests that a node does not vote with an unsafe disk.

The disk may be empty, rolled back, cloned or corrupt, or may belong to another member or an earlier era.
"""

import shutil
import socket
from pathlib import Path
from uuid import uuid4

import pytest

from leaderlease.errors import CorruptRecord, Excluded, WrongDirectory
from leaderlease.node.connections.peer_directory import EXCLUDED
from leaderlease.node.engine.members.changes import Wanted
from leaderlease.node.lifecycle.decision import Join
from leaderlease.node.storage.backups import MOVING, SET_ASIDE, set_aside
from leaderlease.node.storage.directory import DATABASE
from leaderlease.node.storage.inspect import inspect
from leaderlease.paxos.membership import first_configuration
from leaderlease.wire.session import Refused
from support.disks import Owner
from support.nodes import CLUSTER
from support.three import Three, running
from support.waiting import until_async

DAMAGE = b"no database"


@running
async def test_node_with_wiped_disk_rejoins_as_learner_despite_bootstrap_flag(three: Three) -> None:
    shutil.rmtree(three.data[2])
    await three.start(2)
    assert await three.is_learner(2)


@running
async def test_learner_with_outdated_member_list_discovers_current_members(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """At startup, the only reply comes from a removed node, which lists members that no longer exist."""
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
async def test_node_with_a_rolled_back_disk_rejoins_as_a_learner(three: Three, tmp_path: Path) -> None:
    """The node moves its old data aside. The same applies to a cloned disk if the original was used after cloning."""
    shutil.copytree(three.data[2], tmp_path / "snapshot")
    await three.start(2)
    await three.joined()
    await three.stop(2)
    three.data[2] = tmp_path / "snapshot"
    await three.start(2)
    assert await three.is_learner(2)
    assert inspect(three.data[2] / SET_ASIDE).epoch == 1


@running
async def test_node_excluded_by_a_peer_leaves_its_data_in_place_until_a_majority_is_up(three: Three) -> None:
    """A single ``EXCLUDED`` reply from a peer stops the node from voting, whereas other rejections do not."""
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
async def test_corrupt_data_is_moved_aside_only_if_the_replace_damaged_flag_is_set(three: Three) -> None:
    """Without --replace-damaged, the node exits and leaves the data in place."""
    (three.data[2] / DATABASE).write_bytes(DAMAGE)
    with pytest.raises(CorruptRecord):
        await three.start(2)
    await three.start(2, replace_damaged=True)
    assert await three.is_learner(2)
    assert (three.data[2] / SET_ASIDE / DATABASE).read_bytes() == DAMAGE


@running
async def test_removed_member_rejoins_as_learner_with_replace_damaged_flag(
    three: Three, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node sets its old data aside, so it can rejoin with the same volume."""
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
async def test_node_moves_the_data_of_another_member_aside_only_when_a_majority_is_up(three: Three) -> None:
    """Node 2 has a copy of node 1's disk. While node 1 is down, that copy may be the only way to regain a majority."""
    await three.stop(1)
    shutil.copytree(three.data[1], three.data[2], dirs_exist_ok=True)
    with pytest.raises(WrongDirectory, match="--replace-damaged"):
        await three.start(2, replace_damaged=True)
    await three.start(1)
    await until_async(lambda: three.nodes[1].is_serving)
    await three.start(2, replace_damaged=True)
    assert await three.is_learner(2)


@running
async def test_recovery_moves_old_data_aside_whether_it_is_intact_or_corrupt(three: Three, tmp_path: Path) -> None:
    """Old disks are intact if all nodes were restored from a backup. After the recovery, ``--era`` is not needed."""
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


def test_node_finishes_moving_old_data_aside_after_an_interruption(tmp_path: Path) -> None:
    """The node gets a new identity, so it never runs as the old member with partially moved files."""
    Owner().open(tmp_path).close()
    set_aside(tmp_path, "before-era-1")
    moved = Owner().open(tmp_path)
    moved.close()
    (tmp_path / f"{MOVING}{SET_ASIDE}").mkdir()
    Owner().open(tmp_path).close()
    assert [path.name for path in tmp_path.iterdir() if path.is_dir()] == [SET_ASIDE]
    assert inspect(tmp_path / SET_ASIDE).identity == moved.identity != inspect(tmp_path).identity
