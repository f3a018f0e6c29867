"""A program of a release below the lowest level gets one clear refusal, and does no harm (R8, F3, F4)."""

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from compat.mixed import mixed_quorum, stop_cleanly
from compat.shell import Shell, until_printed
from integration.node.test_auth import Secured
from leaderlease import ConnectionFailed, __version__, blocking
from leaderlease.client.transport.standing import ask_standing
from leaderlease.node.storage.inspect import inspect
from leaderlease.wire.session.handshake import RELEASE_MIN
from support.processes import Node, Quorum, wait_connected
from support.refusals import names, raises, refused
from support.releases import CURRENT, RELEASES, V0_1_0, V0_1_1, Release, unpack
from support.ui import Tab, Ui
from support.waiting import PATIENCE_S, until
from unit.node.engine.requests.test_auth import ISSUER, KEY, jwks, token

TOO_OLD = RELEASES[: [release.name for release in RELEASES].index(RELEASE_MIN)]
NEWEST = TOO_OLD[-1]
FOR_NODE = f"upgrade through {RELEASE_MIN}, beginning with the nodes that have no majority"
FOR_CLIENT = "upgrade it, or recreate its pod"
FOR_NEW_CLIENT = f"upgrade the nodes to {RELEASE_MIN} first, or use a client of their release"
CONNECT = """
import asyncio, sys
import leaderlease

async def main():
    try:
        async with leaderlease.connect(sys.argv[1]):
            pass
    except leaderlease.ConnectionFailed as error:
        print(error)

asyncio.run(main())
"""
SET_KEYS = """
import asyncio, sys
import leaderlease

async def main(endpoint, cert, key, ca, issuer, keys):
    async with leaderlease.connect(endpoint, tls=(cert, key, ca)) as client:
        await client.set_keys(issuer, "leaderlease", keys.encode())

asyncio.run(main(*sys.argv[1:]))
"""


def cases(*in_ci: Release) -> pytest.MarkDecorator:
    """Run a test with each release that is too old. CI runs the newest one, and those that are named."""
    marks = {release: () if release in (NEWEST, *in_ci) else pytest.mark.slow for release in TOO_OLD}
    return pytest.mark.parametrize("release", [pytest.param(one, marks=marks[one]) for one in TOO_OLD], ids=str)


def refusal(release: Release, step: str) -> str:
    return f"runs {release.reported_version}, but {__version__} works only with {RELEASE_MIN} or later: {step}"


@pytest.fixture
def unstarted(release: Release, tmp_path: Path) -> Iterator[Quorum]:
    """Two current nodes and an old one, all with empty disks."""
    quorum = mixed_quorum(tmp_path, [CURRENT, CURRENT, unpack(release)], settings_of=release)
    yield quorum
    quorum.close()


def found_with_old_nodes(quorum: Quorum, shell: Shell) -> None:
    """Start all nodes with the version of the last one, and use the first term of ``shop/a``."""
    old = quorum.nodes[-1].code
    for node in quorum.nodes:
        node.code = old
    quorum.start()
    wait_connected(quorum.nodes)
    ran = shell.run("run", "--lease", "shop/a", "--", "true", code=old)
    assert ran.code == 0, ran.err


def start_current(quorum: Quorum, node: Node, *options: str) -> None:
    node.code = CURRENT
    quorum.launch(node, *options)


@cases()
def test_old_member_is_refused_but_not_replaced_and_votes_again_after_its_upgrade(
    release: Release, unstarted: Quorum, tmp_path: Path
) -> None:
    quorum, shell = unstarted, Shell(tmp_path, unstarted.endpoints)
    first, second, old = quorum.nodes
    found_with_old_nodes(quorum, shell)
    for node in (first, second):
        stop_cleanly(node)
    for node in (first, second):
        start_current(quorum, node, "--join", "--auto-replace", "--replace-after", "1s")
    for node in quorum.nodes:
        until_printed(node, f"{old.name} {refusal(release, FOR_NODE)}")
    until("the current nodes are ready", lambda: first.is_ready() and second.is_ready())
    assert not old.is_ready()

    *_, shown = shell.json("status")["nodes"]
    assert shown["name"] == old.name
    names(shown["reason"], refusal(release, ""))
    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
        with client.acquire("shop/a", "alice", timeout=PATIENCE_S) as lease:
            assert lease.term == 2
        before = client.quorum.members()
        assert [(one.role, one.is_reachable) for one in before.nodes if one.name == old.name] == [("Member", False)]

        stop_cleanly(old)
        start_current(quorum, old)
        wait_connected(quorum.nodes)
        after = client.quorum.members()
        assert (after.epoch, {one.uuid for one in after.nodes}) == (1, {one.uuid for one in before.nodes})
    stop_cleanly(first)
    with blocking.connect(old.endpoint, wait=PATIENCE_S) as client:
        assert client.acquire("shop/a", "bob", timeout=PATIENCE_S).term == 3


@cases()
def test_restart_of_all_nodes_and_sidecars_with_this_version_keeps_terms_and_locks(
    unstarted: Quorum, tmp_path: Path
) -> None:
    quorum, lock = unstarted, ("--namespace", "shop", "--lease", "lock", "--duration", "never")
    with Shell(tmp_path, quorum.endpoints) as shell:
        found_with_old_nodes(quorum, shell)
        sidecar = shell.sidecar("pod-0", *lock, code=quorum.nodes[0].code)
        sidecar.until_leader()
        sidecar.kill()
        for node in quorum.nodes:
            stop_cleanly(node)
        for node in quorum.nodes:
            start_current(quorum, node)
        wait_connected(quorum.nodes)
        # The current sidecar finds the nonce in the state directory of the old one.
        assert shell.sidecar("pod-0", *lock).until_leader()["token"] == 1
        assert shell.run("run", "--lease", "shop/a", "--", "printenv", "LEASE_TERM").out == "2\n"


@cases()
def test_first_upgraded_node_names_the_old_majority_and_can_go_back(
    release: Release, unstarted: Quorum, tmp_path: Path
) -> None:
    quorum, shell = unstarted, Shell(tmp_path, unstarted.endpoints)
    first, _, last = quorum.nodes
    found_with_old_nodes(quorum, shell)
    stop_cleanly(first)
    start_current(quorum, first)
    until_printed(first, f"{last.name} {refusal(release, FOR_NODE)}")
    assert not first.is_ready()
    for line in ("status", "why shop/a"):
        ran = shell.run(*line.split())
        told = " ".join((ran.out + ran.err).split())
        names(told, "may still grant leases", last.endpoint, "leaderlease help upgrade")
        assert [wrong for wrong in ("no lease is granted", "--give-up", "their network") if wrong in told] == []
    with Ui(tmp_path, quorum.endpoints) as ui:
        tab = Tab(ui)
        tab.until("unavailable", lambda: "may still grant leases" in tab.state["health"]["summary"])

    stop_cleanly(first)
    first.code = last.code
    quorum.launch(first)
    wait_connected(quorum.nodes)
    ran = shell.run("run", "--lease", "shop/a", "--", "printenv", "LEASE_TERM", code=last.code)
    assert (ran.code, ran.out) == (0, "2\n"), ran.err


def test_status_does_not_doubt_the_address_of_an_old_member_that_a_peer_reaches(tmp_path: Path) -> None:
    between = next(release for release in RELEASES if release.name == RELEASE_MIN)
    with mixed_quorum(tmp_path, [unpack(between), unpack(between), unpack(NEWEST)], settings_of=NEWEST) as quorum:
        wait_connected(quorum.nodes)
        *_, shown = Shell(tmp_path, quorum.endpoints).json("status")["nodes"]
    assert shown["seen_by"]
    assert shown["reason"].endswith(refusal(NEWEST, FOR_NEW_CLIENT))


@cases()
def test_old_node_with_an_empty_disk_is_no_founder(release: Release, unstarted: Quorum) -> None:
    for node in unstarted.nodes[:2]:
        unstarted.launch(node, "--bootstrap")
        until_printed(node, "waiting: ")
    *current, old = unstarted.nodes
    unstarted.launch(old, "--bootstrap")
    until_printed(old, refusal(release, FOR_NODE))
    if release in (V0_1_0, V0_1_1):
        assert old.exit_code() != 0
    else:
        for node in current:
            until_printed(node, refusal(release, FOR_NODE))
    unstarted.close()
    assert [inspect(node.data).configuration for node in unstarted.nodes] == [None] * 3


@cases()
def test_old_node_with_an_empty_disk_neither_joins_nor_replaces_a_member(release: Release, tmp_path: Path) -> None:
    options = ("--auto-replace", "--replace-after", "1s")
    with mixed_quorum(tmp_path, settings_of=release) as quorum:
        old = quorum.nodes[2]
        for node in quorum.nodes[:2]:
            stop_cleanly(node)
            quorum.launch(node, "--join", *options)
            wait_connected(quorum.nodes)
        old.code = unpack(release)
        # 0.1.0 cannot join.
        for option in ("--bootstrap",) if release == V0_1_0 else ("--bootstrap", "--join"):
            old.lose_disk()
            old.log.write_text("")
            quorum.launch(old, option)
            until_printed(old, refusal(release, FOR_NODE))
            with blocking.connect(quorum.endpoints[:2], timeout=PATIENCE_S) as client:
                members = client.quorum.members()
            assert (members.epoch, [one.role for one in members.nodes]) == (1, ["Member"] * 3)
            old.kill()
            assert inspect(old.data).configuration is None


@cases(V0_1_1)
def test_f4_wiped_nodes_remember_that_an_old_node_has_voted(unstarted: Quorum, tmp_path: Path) -> None:
    quorum, shell = unstarted, Shell(tmp_path, unstarted.endpoints)
    *wiped, old = quorum.nodes
    found_with_old_nodes(quorum, shell)
    for node in wiped:
        node.lose_disk()
    for node in quorum.nodes:
        # The other record that the cluster has run.
        node.settings.pop("known-clusters", None)

    def remembers(node: Node) -> bool:
        try:
            return asyncio.run(ask_standing(node.endpoint, timeout_s=PATIENCE_S)).mark == 0
        except ConnectionFailed:
            return False

    for node in wiped:
        start_current(quorum, node, "--bootstrap")
    until("the wiped nodes know that the cluster has run", lambda: all(map(remembers, wiped)))

    old.lose_disk()
    start_current(quorum, old, "--bootstrap")
    until("the last node has learnt it from them", lambda: remembers(old))
    quorum.close()
    assert [inspect(node.data).configuration for node in quorum.nodes] == [None] * 3


@cases()
def test_old_clients_are_refused_and_why_names_their_release(release: Release, tmp_path: Path) -> None:
    old, sentence = unpack(release), refusal(release, FOR_CLIENT)
    with mixed_quorum(tmp_path, [CURRENT]) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        shell.json("declare", "shop/a")
        sidecar = shell.sidecar("pod-0", "--namespace", "shop", "--lease", "a", code=old)
        for program in (sidecar, shell.campaign("shop/a", code=old)):
            until_printed(program, sentence)
        assert not sidecar.is_leader()
        refused(shell.run("get", "shop/a", code=old), ConnectionFailed.exit_code, (sentence,))
        (tmp_path / "connect.py").write_text(CONNECT)
        names(shell.python(tmp_path / "connect.py", *quorum.endpoints, code=old).out, sentence)

        why = shell.json("why", "shop/a", exit_code=77)
        assert why["reason"] == "NoCandidate"
        names(why["message"], sentence)
        assert len([one for one in shell.json("status")["quorum"]["warnings"] if sentence in one]) == 1
        assert quorum.nodes[0].output.count(sentence) == 1
        assert shell.run("run", "--lease", "shop/a", "--", "printenv", "LEASE_TERM").out == "1\n"


@cases()
def test_current_clients_name_the_release_of_old_nodes(release: Release, tmp_path: Path) -> None:
    sentence = f"node-0 {refusal(release, FOR_NEW_CLIENT)}"
    quorum = mixed_quorum(tmp_path, [unpack(release)], settings_of=release)
    with quorum, Shell(tmp_path, quorum.endpoints) as shell:
        with raises(ConnectionFailed, sentence), blocking.connect(quorum.endpoints):
            pass
        for line in ("get shop/a", "status", "why shop/a"):
            ran = shell.run(*line.split())
            assert ran.code == ConnectionFailed.exit_code, ran
            assert sentence in " ".join((ran.out + ran.err).split()), ran
        for program in (shell.sidecar("pod-0", "--lease", "shop/a"), shell.campaign("shop/a")):
            until_printed(program, sentence)


@pytest.mark.parametrize("is_node_old", [False, True], ids=["old client", "old node"])
def test_refusal_names_the_release_and_not_the_credentials(is_node_old: bool, tmp_path: Path) -> None:
    old, files = unpack(NEWEST), Secured(tmp_path)
    own, other = (old, CURRENT) if is_node_old else (CURRENT, old)
    as_admin = ("--tls-cert", str(files.cert), "--tls-key", str(files.key), "--tls-ca", str(files.ca))
    (tmp_path / "token").write_text(token(now_s=time.time()))
    as_pod = ("--tls-ca", str(files.ca), "--token-file", str(tmp_path / "token"))
    (tmp_path / "keys.py").write_text(SET_KEYS)
    with mixed_quorum(tmp_path, [own], options=(*as_admin, "--auth", "tokens")) as quorum:
        shell = Shell(tmp_path, quorum.endpoints)
        arguments = (*quorum.endpoints, *as_admin[1::2], ISSUER, jwks(k1=KEY).decode())
        ran = shell.python(tmp_path / "keys.py", *arguments, code=own)
        assert ran.code == 0, ran.err
        sentence = refusal(NEWEST, FOR_NEW_CLIENT if is_node_old else FOR_CLIENT)
        for credentials in (as_admin, as_pod):
            assert shell.run("status", *credentials, code=own).code == 0
            refused(shell.run("get", "shop/a", *credentials, code=other), ConnectionFailed.exit_code, (sentence,))
