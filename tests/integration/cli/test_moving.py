"""Clients keep running while real nodes change hosts or addresses, and while the quorum is recovered (F5, F11)."""

import asyncio
import contextlib
import shutil
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

import leaderlease
from leaderlease import blocking
from leaderlease.client.sdk import NodeClient
from leaderlease.controller.link.quorum_link import QuorumLink
from leaderlease.paxos.membership import ERA_BITS
from support import holder
from support.checkers.belief import check_belief
from support.checkers.history import Kind, read_history
from support.checkers.terms import check_tokens
from support.hosts import COMMAND, ENVIRONMENT, Host, Hosts
from support.program import Program, free_ports
from support.relay import Relay
from support.sidecars import Sidecar
from support.waiting import PATIENCE_S, until, until_async

DURATION = "6s"
TESTS = Path(__file__).parents[2]


@pytest.fixture
def hosts(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Hosts]:
    with Hosts(tmp_path, has_tls=getattr(request, "param", False)) as made:
        yield made


def start_sidecar(hosts: Hosts, home: Path, members: list[Host], duration: str = DURATION) -> Sidecar:
    options = ["--lease", "shop/sidecar", "--duration", duration, "--endpoints", ",".join(hosts.endpoints(*members))]
    sidecar = Sidecar(home, "sidecar", [*options, *hosts.tls_options])
    hosts.programs.append(sidecar)
    return sidecar.start()


def start_wrapper(hosts: Hosts, home: Path, members: list[Host], *options: str) -> Program:
    """Start ``leaderlease run`` with a command that prints its term and then sleeps."""
    wrapper = Program("wrapper", home / "wrapper.log")
    hosts.programs.append(wrapper)
    lease = ("--lease", "shop/wrapper", "--endpoints", ",".join(hosts.endpoints(*members)), *hosts.tls_options)
    script = "echo works under $LEASE_TERM; exec sleep 600"
    wrapper.launch([*COMMAND, "run", *lease, *options, "--", "sh", "-c", script], ENVIRONMENT)
    return wrapper


def start_candidate(hosts: Hosts, log: Path, members: list[Host]) -> Program:
    """Start a candidate that logs the periods in which it considers itself the lease holder."""
    candidate = Program(log.stem, log.with_suffix(".out"))
    hosts.programs.append(candidate)
    log.touch()
    options = ["--endpoints", ",".join(hosts.endpoints(*members)), "--lease", "shop/sdk", "--duration", DURATION]
    command = [sys.executable, holder.__file__, *options, "--log", str(log), *hosts.tls_options]
    candidate.launch(command, {**ENVIRONMENT, "PYTHONPATH": str(TESTS)})
    return candidate


@contextlib.asynccontextmanager
async def operator_link(hosts: Hosts, members: list[Host]) -> AsyncIterator[QuorumLink]:
    link = QuorumLink("default", hosts.endpoints(*members), {"tls": hosts.tls}, lambda _: None, lambda _: None)
    link.start()
    try:
        await until_async(lambda: link.view.is_available)
        yield link
    finally:
        await link.stop()


def replace_each(hosts: Hosts, members: list[Host]) -> list[Host]:
    """Replace the members one at a time. Each command is sent to the node that it removes, which is then killed."""
    for old in members:
        new = hosts.join(old.name, members)
        done = hosts.cli(old, "quorum", "replace", old.name)
        assert done.returncode == 0, done.stderr
        assert "unreachable" not in done.stdout
        members = [new if one is old else one for one in members]
        hosts.until_healthy(members)
        old.kill()
    return members


@pytest.mark.slow
@pytest.mark.parametrize(
    "hosts", [pytest.param(False, marks=pytest.mark.slow), True], ids=["plain", "TLS"], indirect=True
)
async def test_holders_keep_their_leases_while_all_members_move_to_new_hosts(hosts: Hosts, tmp_path: Path) -> None:
    members, logs = hosts.found("abc"), [tmp_path / "alice.jsonl", tmp_path / "bob.jsonl"]
    alice = start_candidate(hosts, logs[0], members)
    wrapper = start_wrapper(hosts, tmp_path, members, "--duration", DURATION)
    sidecar = start_sidecar(hosts, tmp_path, members)
    until("alice leads", lambda: any(event.kind is Kind.BELIEVE for event in read_history(logs[:1])))
    start_candidate(hosts, logs[1], members[::-1])
    until("bob waits", logs[1].read_text)
    until("the command runs", lambda: "works under 1" in wrapper.output)
    sidecar.until_leader()

    def terms() -> list[int]:
        return [event.term for event in read_history(logs) if event.kind is Kind.BELIEVE]

    with blocking.connect(hosts.endpoints(members[0]), tls=hosts.tls) as client:
        lease = client.acquire("shop/blocking", "carol", duration=DURATION)
        async with operator_link(hosts, members) as link:
            operators = await link._require_client().acquire("shop/operator", "operator", duration=DURATION)
            await asyncio.to_thread(replace_each, hosts, members)
            await until_async(lambda: link.view.is_available and link.view.epoch == 4)
            # Wait until the last renewals at the old hosts have expired, so all holders depend on the new hosts.
            await outlast_one_duration(link._require_client())
            assert not operators.lost.is_set()
        assert not lease.lost.is_set()
    assert (sidecar.document()["token"], wrapper.is_running, wrapper.output.count("works under")) == (1, True, 1)
    assert terms() == [1]
    assert not any(event.kind is Kind.UNBELIEVE for event in read_history(logs))
    alice.stop()
    until("bob, who has only waited, leads", lambda: terms() == [1, 2])
    check_belief(read_history(logs))
    check_tokens(read_history(logs))


async def outlast_one_duration(client: leaderlease.Client) -> None:
    """Acquire a lease and wait until it has been renewed past its initial validity."""
    lease = await client.acquire("shop/clock", "clock", duration=DURATION)
    loop = asyncio.get_running_loop()
    first_end_s = loop.time() + lease.remaining()
    await until_async(lambda: loop.time() > first_end_s and lease.remaining() > 0)


def test_quorum_works_after_members_swap_or_change_addresses(hosts: Hosts) -> None:
    members = a, b, c = hosts.found("abc")
    for one in members:
        one.kill()
    a.peer_port, b.peer_port, c.peer_port = b.peer_port, a.peer_port, free_ports(1)[0]
    for one in members:
        hosts.start(one, members)
    hosts.until_healthy(members)
    with blocking.connect(hosts.endpoints(a)) as client:
        assert client.acquire("shop/x", "alice", timeout=PATIENCE_S).term == 1
        shown = {node.name: node.address for node in client.quorum.members().nodes}
    assert shown == {one.name: f"127.0.0.1:{one.peer_port}" for one in members}


@pytest.mark.slow
def test_moved_member_reconnects_although_peers_have_its_old_address(hosts: Hosts) -> None:
    members = hosts.found("abc")
    members[2].kill()
    members[2].peer_port = free_ports(1)[0]
    hosts.start(members[2], members)
    hosts.until_healthy(members)


@pytest.mark.slow
def test_removing_a_member_succeeds_when_client_can_reach_only_that_member(hosts: Hosts) -> None:
    members = hosts.found("abc")
    with Relay(hosts.endpoints(members[0])) as relay, blocking.connect(relay.endpoints) as client:
        assert sorted(node.name for node in client.quorum.remove("a").nodes) == ["b", "c"]


@pytest.mark.slow
def test_watchdog_can_release_the_lease_after_the_quorum_moves_to_a_new_host(hosts: Hosts, tmp_path: Path) -> None:
    members = hosts.found("a")
    wrapper = start_wrapper(hosts, tmp_path, members, "--duration", "10m", "--release-on-death")
    until("the command runs", lambda: "works under 1" in wrapper.output)
    new = hosts.join("b", members)
    for words in (("add", "b"), ("remove", "a")):
        assert hosts.cli(members[0], "quorum", *words).returncode == 0
    assert members[0].exit_code() == 79
    wrapper.kill()
    with blocking.connect(hosts.endpoints(new)) as client:
        assert client.acquire("shop/wrapper", "bob", timeout=PATIENCE_S).term == 2


@pytest.mark.slow
async def test_two_new_nodes_can_replace_the_only_member_in_one_membership_change(hosts: Hosts) -> None:
    """The two joining nodes do not list each other in ``--peers``. Node b listens on 0.0.0.0 with an ephemeral port."""
    (first,) = hosts.found("a")
    learners = [hosts.join("b", [first], "--listen-client", "0.0.0.0:0"), hosts.join("c", [first])]
    until("both are learners", lambda: hosts.status(first, "learners") == 2)
    async with leaderlease.connect(hosts.endpoints(first), timeout=PATIENCE_S) as client:
        lease = await client.acquire("shop/x", "alice", duration="30s")
        await client.quorum.change(add=["b", "c"], remove=["a"])
        await until_async(lambda: len(client._session.routes.learned) == 2)
        learners[1].kill()
        first.kill()
        await until_async(lambda: client.endpoint not in ("", *hosts.endpoints(first, learners[1])))
        assert ((await client.status()).name, lease.lost.is_set()) == ("b", False)


@pytest.mark.slow
async def test_status_request_for_a_specific_node_does_not_fail_over(hosts: Hosts) -> None:
    members = hosts.found("abc")
    endpoints = hosts.endpoints(members[0])
    async with NodeClient(endpoints, timeout=1) as pinned, leaderlease.connect(endpoints) as client:
        assert (await pinned.status()).name == (await client.status()).name == "a"
        members[0].kill()
        assert (await client.status()).name in ("b", "c")
        assert [type(answer) for answer in (await client.status_all()).values()] == [leaderlease.ConnectionFailed]
        with pytest.raises(leaderlease.ConnectionFailed):
            await pinned.status()
    assert hosts.cli(members[0], "status").returncode == 69


@pytest.mark.slow
async def test_running_clients_switch_to_recovered_quorum_and_reject_the_old_quorum(
    hosts: Hosts, tmp_path: Path
) -> None:
    """The old node restarts with its disk intact, unaware that the quorum was recovered on another host."""
    (old,), new = hosts.found("a"), hosts.host("a")
    sidecar = start_sidecar(hosts, tmp_path, [old, new], "2s")
    sidecar.until_leader()
    async with operator_link(hosts, [old, new]) as link, leaderlease.connect(hosts.endpoints(old, new)) as client:
        lease = await client.acquire("shop/x", "alice", duration="2s")
        old.kill()
        await lease.lost.wait()
        await until_async(lambda: "the client keeps trying" in sidecar.output and not link.view.is_known)
        hosts.start(new, [new], "--bootstrap", "--era", "1", "--longest-grant", "2s")
        assert (await client.acquire("shop/x", "alice", timeout=PATIENCE_S)).term > 1 << ERA_BITS
        await until_async(lambda: (sidecar.document()["token"] or 0) > 1 << ERA_BITS)
        await until_async(lambda: link.view.era == 1 and link.is_history_known)
        new.kill()
        shutil.rmtree(new.data)
        hosts.start(old, [old])
        for session in (client._session, link._require_client()._session):
            await until_async(lambda session=session: "was given up" in str(session.unreachable()))  # type: ignore[misc]
        await until_async(lambda: "was given up" in sidecar.output and not sidecar.is_leader())
