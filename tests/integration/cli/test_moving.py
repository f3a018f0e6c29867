"""Clients keep running while real nodes change hosts or addresses, and while the quorum is recovered (F5, F11)."""

import asyncio
import shlex
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trustme

import leaderlease
from leaderlease import blocking
from leaderlease.client.sdk import NodeClient
from leaderlease.controller.connections.watcher import QuorumWatcher
from leaderlease.paxos.membership import ERA_BITS
from support.certificates import issue_files
from support.checkers.history import Kind
from support.commands import Ran
from support.controller import Listener
from support.processes import DURATION, Node, Quorum, type_in, wait_connected
from support.program import Program, free_ports
from support.relay import Relay
from support.releases import CURRENT
from support.sidecars import Sidecar
from support.waiting import PATIENCE_S, until, until_async

TLS_FLAGS = ("--tls-cert", "--tls-key", "--tls-ca")


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    """Ends the test's processes."""
    with ExitStack() as made:
        yield made


def found(stack: ExitStack, folder: Path, size: int, *, has_tls: bool = False) -> Quorum:
    """Start a quorum. Its options are the TLS flags, which clients accept too. The certificate is for ``localhost``."""
    quorum = Quorum(folder, size, is_on_hosts=True)
    if has_tls:
        files = issue_files(trustme.CA(), folder, "localhost")
        quorum.options = tuple(word for flag, path in zip(TLS_FLAGS, files, strict=True) for word in (flag, str(path)))
        for node in quorum.nodes:
            node.host_name = "localhost"
    stack.enter_context(quorum)
    wait_connected(quorum.nodes)
    return quorum


def tls_of(quorum: Quorum) -> tuple[str, ...] | None:
    return quorum.options[1::2] or None


def cli(quorum: Quorum, node: Node, words: str) -> Ran:
    """Run a command with this node as its only endpoint."""
    return type_in(f"leaderlease {words} --timeout 30s {shlex.join(quorum.options)}", [node])


def start_sidecar(stack: ExitStack, quorum: Quorum, duration: str = DURATION) -> Sidecar:
    options = ["--lease", "shop/sidecar", "--duration", duration, "--endpoints", quorum.endpoints_from()]
    sidecar = Sidecar(quorum.folder, "sidecar", [*options, *quorum.options])
    stack.callback(sidecar.kill)
    return sidecar.start()


def start_wrapper(stack: ExitStack, quorum: Quorum, *options: str) -> Program:
    """Start ``leaderlease run`` with a command that prints its term and then sleeps."""
    wrapper = Program("wrapper", quorum.folder / "wrapper.log")
    stack.callback(wrapper.kill)
    lease = ("--lease", "shop/wrapper", "--endpoints", quorum.endpoints_from(), *quorum.options)
    script = "echo works under $LEASE_TERM; exec sleep 600"
    wrapper.launch([*CURRENT.command, "run", *lease, *options, "--", "sh", "-c", script], CURRENT.environment())
    return wrapper


@asynccontextmanager
async def operator_watcher(quorum: Quorum) -> AsyncIterator[QuorumWatcher]:
    watcher = QuorumWatcher("default", quorum.endpoints, {"tls": tls_of(quorum)}, Listener())
    watcher.start()
    try:
        await until_async(lambda: watcher.view.is_available)
        yield watcher
    finally:
        await watcher.stop()


def replace_each(quorum: Quorum) -> None:
    """Replace the members one at a time. Each command is sent to the node that it removes, which is then killed."""
    members = list(quorum.nodes)
    for old in list(members):
        new = quorum.add()
        new.name, new.host_name = old.name, old.host_name
        new.peers = members = [new if one is old else one for one in members]
        quorum.join(new)
        until("the old member lists the learner", lambda old=old: old.get("/v1/quorum")[1]["learners"])
        done = cli(quorum, old, f"quorum replace {old.name}")
        assert done.code == 0, done.err
        assert "unreachable" not in done.out
        wait_connected(members)
        old.kill()


@pytest.mark.slow
@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
async def test_holders_keep_their_leases_while_all_members_move_to_new_hosts(
    stack: ExitStack, tmp_path: Path, has_tls: bool
) -> None:
    quorum = found(stack, tmp_path, 3, has_tls=has_tls)
    alice = quorum.hold("shop/sdk", *quorum.options)
    wrapper = start_wrapper(stack, quorum, "--duration", DURATION)
    sidecar = start_sidecar(stack, quorum)
    assert alice.wait(Kind.BELIEVE).term == 1
    bob = quorum.hold("shop/sdk", *quorum.options, at=2)
    bob.wait(Kind.ASKED)
    until("the command runs", lambda: "works under 1" in wrapper.output)
    sidecar.until_leader()

    with blocking.connect(quorum.endpoints[0], tls=tls_of(quorum)) as client:
        lease = client.acquire("shop/blocking", "carol", duration=DURATION)
        async with operator_watcher(quorum) as watcher:
            operators = await watcher._require_client().acquire("shop/operator", "operator", duration=DURATION)
            await asyncio.to_thread(replace_each, quorum)
            await until_async(lambda: watcher.view.is_available and watcher.view.epoch == 4)
            # Wait until the last renewals at the old hosts have expired, so all holders depend on the new hosts.
            await outlast_one_duration(watcher._require_client())
            assert not operators.lost.is_set()
        assert not lease.lost.is_set()
    assert (sidecar.document()["token"], wrapper.is_running, wrapper.output.count("works under")) == (1, True, 1)
    assert Kind.UNBELIEVE not in alice.kinds()
    assert bob.kinds() == {Kind.ASKED}
    alice.stop()
    assert bob.wait(Kind.BELIEVE).term == 2
    quorum.check_holders()


async def outlast_one_duration(client: leaderlease.Client) -> None:
    """Acquire a lease and wait until it has been renewed past its initial validity."""
    lease = await client.acquire("shop/clock", "clock", duration=DURATION)
    loop = asyncio.get_running_loop()
    first_end_s = loop.time() + lease.remaining()
    await until_async(lambda: loop.time() > first_end_s and lease.remaining() > 0)


def test_quorum_works_after_members_swap_or_change_addresses(stack: ExitStack, tmp_path: Path) -> None:
    quorum = found(stack, tmp_path, 3)
    members = a, b, c = quorum.nodes
    for one in members:
        one.kill()
    a.peer_port, b.peer_port, c.peer_port = b.peer_port, a.peer_port, free_ports(1)[0]
    for one in members:
        quorum.launch(one)
    wait_connected(members)
    with blocking.connect(a.endpoint) as client:
        assert client.acquire("shop/x", "alice", timeout=PATIENCE_S).term == 1
        shown = {node.name: node.address for node in client.quorum.members().nodes}
    assert shown == {one.name: f"127.0.0.1:{one.peer_port}" for one in members}


@pytest.mark.slow
def test_moved_member_reconnects_although_peers_have_its_old_address(stack: ExitStack, tmp_path: Path) -> None:
    quorum = found(stack, tmp_path, 3)
    members = quorum.nodes
    members[2].kill()
    members[2].peer_port = free_ports(1)[0]
    quorum.launch(members[2])
    wait_connected(members)


@pytest.mark.slow
def test_removing_a_member_succeeds_when_client_can_reach_only_that_member(stack: ExitStack, tmp_path: Path) -> None:
    quorum = found(stack, tmp_path, 3)
    with Relay(quorum.endpoints[:1]) as relay, blocking.connect(relay.endpoints) as client:
        assert sorted(node.name for node in client.quorum.remove("node-0").nodes) == ["node-1", "node-2"]


@pytest.mark.slow
def test_watchdog_can_release_the_lease_after_the_quorum_moves_to_a_new_host(stack: ExitStack, tmp_path: Path) -> None:
    quorum = found(stack, tmp_path, 1)
    wrapper = start_wrapper(stack, quorum, "--duration", "10m", "--release-on-death")
    until("the command runs", lambda: "works under 1" in wrapper.output)
    old, new = quorum.nodes[0], quorum.add()
    quorum.join(new)
    for words in ("quorum add node-1", "quorum remove node-0"):
        assert cli(quorum, old, words).code == 0
    assert old.exit_code() == 79
    wrapper.kill()
    with blocking.connect(new.endpoint) as client:
        assert client.acquire("shop/wrapper", "bob", timeout=PATIENCE_S).term == 2


@pytest.mark.slow
async def test_two_new_nodes_can_replace_the_only_member_in_one_membership_change(
    stack: ExitStack, tmp_path: Path
) -> None:
    """The two joining nodes do not list each other in ``--peers``. The first listens on 0.0.0.0, on any free port."""
    quorum = found(stack, tmp_path, 1)
    first, learners = quorum.nodes[0], [quorum.add(), quorum.add()]
    quorum.join(learners[0], "--listen-client", "0.0.0.0:0")
    quorum.join(learners[1])
    async with leaderlease.connect(first.endpoint, timeout=PATIENCE_S) as client:
        lease = await client.acquire("shop/x", "alice", duration="30s")
        await client.quorum.change(add=["node-1", "node-2"], remove=["node-0"])
        await until_async(lambda: len(client._session.routes.learned) == 2)
        learners[1].kill()
        first.kill()
        await until_async(lambda: client.endpoint not in ("", first.endpoint, learners[1].endpoint))
        assert ((await client.status()).name, lease.lost.is_set()) == ("node-1", False)


@pytest.mark.slow
async def test_status_request_for_a_specific_node_does_not_fail_over(stack: ExitStack, tmp_path: Path) -> None:
    quorum = found(stack, tmp_path, 3)
    members = quorum.nodes
    endpoints = quorum.endpoints[:1]
    async with NodeClient(endpoints, timeout=1) as pinned, leaderlease.connect(endpoints) as client:
        assert (await pinned.status()).name == (await client.status()).name == "node-0"
        members[0].kill()
        assert (await client.status()).name in ("node-1", "node-2")
        assert [type(answer) for answer in (await client.status_all()).values()] == [leaderlease.ConnectionFailed]
        with pytest.raises(leaderlease.ConnectionFailed):
            await pinned.status()
    assert cli(quorum, members[0], "status").code == 69


@pytest.mark.slow
async def test_running_clients_switch_to_recovered_quorum_and_reject_the_old_quorum(
    stack: ExitStack, tmp_path: Path
) -> None:
    """The old node restarts with its disk intact, unaware that the quorum was recovered on another host."""
    quorum = found(stack, tmp_path, 1)
    old, new = quorum.nodes[0], quorum.add()
    new.name, new.peers = old.name, [new]
    sidecar = start_sidecar(stack, quorum, "2s")
    sidecar.until_leader()
    async with operator_watcher(quorum) as watcher, leaderlease.connect(quorum.endpoints) as client:
        lease = await client.acquire("shop/x", "alice", duration="2s")
        old.kill()
        await lease.lost.wait()
        await until_async(lambda: "the client keeps trying" in sidecar.output and not watcher.view.is_known)
        quorum.launch(new, "--bootstrap", "--era", "1", "--longest-grant", "2s")
        assert (await client.acquire("shop/x", "alice", timeout=PATIENCE_S)).term > 1 << ERA_BITS
        await until_async(lambda: (sidecar.document()["token"] or 0) > 1 << ERA_BITS)
        await until_async(lambda: watcher.view.era == 1 and watcher.is_history_known)
        new.lose_disk()
        quorum.launch(old)
        for session in (client._session, watcher._require_client()._session):
            await until_async(lambda session=session: "was given up" in str(session.unreachable()))  # type: ignore[misc]
        await until_async(lambda: "was given up" in sidecar.output and not sidecar.is_leader())
