"""Tests that a healthy holder keeps its lease while a majority of nodes is available.

The slow tests are the rows of a table in bench/README.md. Their leases of 3 s need an otherwise idle machine.
Each test prints its measurements and adds them to build/keeping.json.
"""

import itertools
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from faults.table import Row, row_of, sleep_until
from support.breaking import ext4, frozen
from support.issuer import Authority
from support.keeper import Plan
from support.name_servers import name_server, resolve_at
from support.processes import boot_ms
from support.promise import CATCH_UP_RENEWALS, LEASES_PER_RENEWAL
from support.waiting import until

pytestmark = pytest.mark.timeout(600)

PAUSE_MS = 1_100
CUT_OFF_MS = 13_000
"""How long the holders are watched at least after they have lost nodes."""
LOOKUP_MS = 5_000
ORDERS_OF_THREE = list(itertools.permutations(range(3)))


@pytest.fixture
def three(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Row]:
    with row_of(request, tmp_path, 3) as row:
        yield row


@pytest.fixture
def five(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Row]:
    with row_of(request, tmp_path, 5) as row:
        yield row


def at_first_node(row: Row, sessions: int) -> list[str]:
    """Return one endpoint list per session, with node 0 first and the other two nodes in alternating order."""
    return [row.quorum.endpoints_from(0, 1 + i % 2) for i in range(sessions)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sessions", "leases"),
    [
        pytest.param(1, 10_000, id="one session"),
        pytest.param(100, 100, id="100 sessions"),
    ],
)
def test_holders_keep_leases_when_all_nodes_pause_briefly(three: Row, sessions: int, leases: int) -> None:
    three.start(Plan([three.quorum.endpoints_from(i % 3) for i in range(sessions)], leases))
    three.begin()
    for node in three.quorum.nodes:
        node.pause(is_awaited=False)
    sleep_until(three.began_ms + PAUSE_MS)
    for node in three.quorum.nodes:
        assert node.is_paused()
        node.go_on()
    three.judge()


@pytest.mark.slow
@pytest.mark.parametrize("are_holders_cut", [False, True], ids=["from the other nodes", "from the holders, too"])
def test_holders_keep_leases_when_two_of_five_nodes_are_partitioned(five: Row, are_holders_cut: bool) -> None:
    five.start(Plan([five.quorum.endpoints_from(*order) for order in itertools.permutations(range(5))]))
    five.begin()
    five.network.cut([0, 1], [2, 3, 4, five.holders_machine] if are_holders_cut else [2, 3, 4])
    sleep_until(boot_ms() + CUT_OFF_MS - five.timing.duration_ms)
    five.judge()
    five.network.count()
    assert five.network.dropped.total(), "the partition dropped no packet"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stall_ms", "kill_after_ms", "leases", "is_silent"),
    [
        pytest.param(20_000, 0, 1, True, id="power loss at once"),
        pytest.param(20_000, 3_000, 1, False, id="killed after 3 s"),
        pytest.param(20_000, 12_000, 100, True, id="power loss after 12 s"),
    ],
)
def test_holders_keep_leases_when_their_node_is_killed_and_other_disks_stall(
    three: Row, stall_ms: int, kill_after_ms: int, leases: int, is_silent: bool
) -> None:
    """The file system of the other two nodes is frozen, so the kernel blocks all their writes."""
    volume = three.quorum.folder / "volume"
    three.stack.enter_context(ext4(volume, "256M"))
    for node in three.quorum.nodes[1:]:
        node.data = volume / node.name
    three.start(Plan(at_first_node(three, 10), leases))
    # A member can renew only leases that are on its disk. The availability guarantee allows this long to catch up.
    sleep_until(boot_ms() + three.timing.interval_ms * (CATCH_UP_RENEWALS + 10 * leases // LEASES_PER_RENEWAL))
    three.begin()
    with frozen(volume):
        thaw_ms = boot_ms() + stall_ms
        sleep_until(boot_ms() + kill_after_ms)
        three.kill(0, is_silent=is_silent)
        sleep_until(thaw_ms - 1_000)
        answers = [node.get("/metrics")[1] or b"" for node in three.quorum.nodes[1:]]
        sleep_until(thaw_ms)
    three.judge()
    assert all(b"\nleaderlease_disk_stalled 1" in answer for answer in answers), "the disks did not stall"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("slow_before_ms", "is_silent"),
    [
        pytest.param(0, False, id="killed at once"),
        pytest.param(40_000, True, id="power loss after 40 s"),
    ],
)
def test_holders_keep_leases_when_their_node_is_killed_and_dns_is_slow(
    three: Row, slow_before_ms: int, is_silent: bool
) -> None:
    """All nodes are addressed by hostname, and the first of two DNS servers stops responding."""
    places, servers = three.network.places, (three.network.places[1], three.network.places[2])
    for node in three.quorum.nodes:
        node.host_name = f"{node.name}.quorum.test"
    addresses = {node.host_name: node.place.host for node in three.quorum.nodes}
    first, _ = (three.stack.enter_context(name_server(place, addresses)) for place in servers)
    resolve_at(places, servers, three.quorum.folder / "resolv.conf")
    three.start(Plan(at_first_node(three, 10), 100))
    if slow_before_ms:
        three.begin()
        first.is_dead = True
        sleep_until(boot_ms() + slow_before_ms)
    three.begin()
    first.is_dead = True
    three.kill(0, is_silent=is_silent)
    asked_ms = boot_ms()
    lookup = [*places[three.holders_machine].prefix, "getent", "ahostsv4", three.quorum.nodes[1].host_name]
    assert places[1].host in subprocess.run(lookup, capture_output=True, text=True, check=True).stdout
    assert boot_ms() - asked_ms >= 0.99 * LOOKUP_MS
    three.judge()


@pytest.mark.parametrize(
    ("processes", "sessions", "duration_ms", "is_silent"),
    [
        pytest.param(1, 60, 15_000, True, id="small"),
        pytest.param(3, 300, 3_000, False, id="killed", marks=pytest.mark.slow),
        pytest.param(3, 300, 3_000, True, id="power loss", marks=pytest.mark.slow),
    ],
)
def test_holders_keep_leases_when_node_with_many_tls_sessions_is_killed(
    three: Row, processes: int, sessions: int, duration_ms: int, is_silent: bool
) -> None:
    """Each node serves a third of the sessions. Like sidecars, the holders present no client certificate."""
    cert, key, ca = certificate(three)
    three.quorum.options = ("--tls-cert", cert, "--tls-key", key, "--tls-ca", ca)
    endpoints = [three.quorum.endpoints_from(*ORDERS_OF_THREE[i % 6]) for i in range(sessions)]
    three.start(*[Plan(endpoints, ca=ca, duration_ms=duration_ms)] * processes)
    until("each holder has a connection in reserve", lambda: all_sessions(three) == 2 * processes * sessions, 120)
    status = until("node 0 answers", lambda: three.quorum.nodes[0].get("/v1/quorum")[1])
    assert status["sessions"] > 0
    print(f"\nnode 0 has {status['sessions']} of {2 * processes * sessions} connections")
    three.begin()
    three.kill(0, is_silent=is_silent)
    sleep_until(boot_ms() + CUT_OFF_MS - duration_ms)
    three.judge()


def all_sessions(row: Row) -> int:
    """Return the number of client connections at all nodes."""
    return sum((node.get("/v1/quorum")[1] or {}).get("sessions", 0) for node in row.quorum.nodes)


def certificate(row: Row) -> tuple[str, str, str]:
    """Issue one certificate for all nodes, and return the paths of the certificate, key and CA files."""
    authority = Authority("keeping CA")
    spec = {
        "commonName": "keeping",
        "dnsNames": [node.name for node in row.quorum.nodes],
        "ipAddresses": [node.place.host for node in row.quorum.nodes],
        "usages": ["digital signature", "server auth", "client auth"],
        "privateKey": {"algorithm": "ECDSA"},
    }
    cert, key, ca = paths = [row.quorum.folder / name for name in ("tls.crt", "tls.key", "ca.crt")]
    for path, content in zip(paths, (*authority.issue(spec), authority.pem), strict=True):
        path.write_bytes(content)
        path.chmod(0o600)
    return str(cert), str(key), str(ca)
