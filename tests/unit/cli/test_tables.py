"""Terminal tables with typical Kubernetes names keep all columns and never wrap."""

import re
import time
from collections.abc import Callable

import pytest
from msgspec.structs import replace
from rich.cells import cell_len

from leaderlease.cli import get, inspect, quorum, status
from leaderlease.cli.jobs import show_jobs
from leaderlease.cli.output import Table, show_table
from leaderlease.diagnosis.explanation import Job
from leaderlease.diagnosis.facts import NodeFacts
from leaderlease.diagnosis.members import MemberRow
from leaderlease.paxos.lease import Holder
from leaderlease.wire.session import LeaseInfo
from leaderlease.wire.session.members import MemberInfo, Members
from leaderlease.wire.standing import Standing
from unit.cli.test_findings import founded, voter

PODS = tuple(f"billing-worker-7d9f8c6b5d-x2k4{number}" for number in range(3))
NODE = "leaderlease-node-0"
HOST = f"{NODE}.leaderlease-node.leaderlease-system.svc.cluster.local"
UUID = "0b7e3f0a-58c1-4d55-9c1e-3f1f6a0d2c77"
TERM = (1 << 40) + 7
WIDTHS = [60, 80, 100, 120, 200]

Draw = Callable[[Table, int], list[str]]


def lease_table(name: str = "production/billing", holder: str = PODS[0]) -> Table:
    now_ms = int(time.time() * 1000)
    return get.lease_table([LeaseInfo(name, "held", Holder(holder, "", ""), TERM, 3_000, 2_000, now_ms, PODS[1:])], {})


def serving_node(name: str, endpoint: str, **fields: object) -> MemberRow:
    figures = {"version": "0.12.0", "fsync_p99_ms": 123.4, "leases_held": 50_000, "sessions": 20_000}
    told = replace(voter("a", founded("a")).status, name=name, **figures, **fields)
    return MemberRow(NodeFacts(endpoint, told, round_trip_ms=123.4), name)


def other_node(name: str, endpoint: str, state: str = "", seen_by: tuple[str, ...] = ()) -> MemberRow:
    standing = Standing(name, "", "", state) if state else None
    return MemberRow(NodeFacts(endpoint, standing=standing), name, seen_by=seen_by)


def status_table() -> Table:
    return status._table([serving_node(NODE, "quorum-a.example.com:7400")])


def member_table() -> Table:
    return quorum._table(Members(0, UUID, 1, (MemberInfo(NODE, UUID, f"{HOST}:7401", "Member", True),)), {})


def register_table() -> Table:
    lease = {"kind": "lease", "name": "production/billing", "term": TERM, "holder": {"name": PODS[0]}}
    return inspect._table([lease | {"duration_ms": 3_000, "accepted": "65537.0b7e3f0a.2", "promised": None}])


@pytest.fixture
def draw(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Draw:
    """A function that renders a table for a given terminal width and returns its lines."""

    def lines(table: Table, width: int) -> list[str]:
        monkeypatch.setattr("sys.stdout.isatty", lambda: True)
        monkeypatch.setenv("TERM", "xterm")
        monkeypatch.setenv("COLUMNS", str(width))
        show_table(table)
        return re.sub(r"\x1b\[[\d;]*m", "", capsys.readouterr().out).splitlines()

    return lines


@pytest.mark.parametrize("width", WIDTHS)
@pytest.mark.parametrize("make", [lease_table, status_table, member_table, register_table])
def test_every_column_is_shown_and_no_line_wraps(draw: Draw, make: Callable[[], Table], width: int) -> None:
    table = make()
    lines = draw(table, width)
    assert max(map(cell_len, lines)) <= width
    cells = {cell for line in lines for cell in re.split(r"  +", line.rstrip())}
    short = {cell for cell in table.rows[0] if len(cell) < len(NODE)}
    assert {*table.columns, *short} - cells == set()


@pytest.mark.parametrize("width", [80, 100, 120])
def test_get_does_not_truncate_typical_name_state_holder_or_term(draw: Draw, width: int) -> None:
    heading, row, *_ = draw(lease_table(), width)
    assert heading.split()[:4] == ["NAME", "STATE", "HOLDER", "TERM"]
    assert row.split()[:4] == ["production/billing", "held", PODS[0], str(TERM)]


def test_get_truncates_the_column_of_waiting_candidates_first(draw: Draw) -> None:
    _, row = draw(lease_table(), 130)
    assert PODS[0] in row
    assert row.endswith("  billing-worker-7d9f8c6b…")


@pytest.mark.parametrize("holder", ["p" * 240 + "-x2k40", "请" * 100 + "-x2k40"], ids=["long", "wide"])
def test_long_names_are_truncated_in_the_middle_so_state_and_term_fit(draw: Draw, holder: str) -> None:
    lines = draw(lease_table(f"{'n' * 63}/{'a' * 59}-end", holder), 80)
    assert max(map(cell_len, lines)) <= 80
    assert re.fullmatch(rf"n+…a+-end +held +{holder[0]}+…{holder[0]}+-x2k40 +{TERM}", lines[1])


def test_name_column_is_repeated_when_a_wide_table_is_split(draw: Draw) -> None:
    lines = draw(status_table(), 80)
    assert [line.split()[0] if line else "" for line in lines][:5] == ["NODE", NODE, "", "NODE", NODE]


@pytest.mark.parametrize(
    ("name", "endpoint", "has_endpoints"),
    [
        ("node-{0}", "192.168.100.10{0}:7400", True),
        ("leaderlease-node-{0}", "localhost:740{0}", True),
        ("leaderlease-node-{0}", "leaderlease-node-{0}", False),
        ("leaderlease-node-{0}", "leaderlease-node-{0}.leaderlease-node.leaderlease-system.svc:7400", False),
    ],
    ids=["hosts", "localhost", "plugin", "in a pod"],
)
def test_status_fits_100_columns_in_every_state_also_in_a_pipe(
    capsys: pytest.CaptureFixture[str], name: str, endpoint: str, has_endpoints: bool
) -> None:
    places = [(name.format(number), endpoint.format(number)) for number in range(7)]
    nodes = {
        "reachable": serving_node(*places[0]),
        "disk stalled": serving_node(*places[1], is_disk_stalled=True),
        "not serving": other_node(*places[2], "voting"),
        "learning": other_node(*places[3], "learning"),
        "unreachable": other_node(*places[4]),
        "waiting": other_node("", places[5][1], "waiting"),
        "seen by peers": other_node(places[6][0], "", seen_by=(places[0][0], places[1][0])),
    }
    show_table(status._table(list(nodes.values())))
    lines = capsys.readouterr().out.splitlines()
    assert max(map(len, lines)) <= 100
    heading, *rows = (re.split(r"  +", line) for line in lines)
    assert [row[heading.index("STATE")] for row in rows] == list(nodes)
    assert ("ENDPOINT" in heading) == has_endpoints
    assert rows[-2][0] == ("-" if has_endpoints else places[5][0])


def test_status_shows_whole_addresses_in_a_terminal_of_80_columns(draw: Draw) -> None:
    nodes = [serving_node("node-0", "192.168.100.100:7400"), other_node("node-1", "192.168.100.101:7400")]
    assert [line.split()[1] for line in draw(status._table(nodes), 80)[1:3]] == [node.answer.endpoint for node in nodes]


@pytest.mark.parametrize("told", [NODE, ""], ids=["certificate", "token"])
def test_status_tells_a_lost_member_from_the_learner_that_has_its_name(told: str) -> None:
    """A node that cannot check a token yet does not tell its name."""
    nodes = [other_node(told, f"{HOST}:7400", "learning"), other_node(NODE, "")]
    table = status._table(nodes)
    state = table.columns.index("STATE")
    assert [(row[0], row[state]) for row in table.rows] == [(told or "-", "learning"), (NODE, "unreachable")]


@pytest.mark.parametrize("other", [serving_node("node-0", "node-0.west:7400"), other_node("", "10.0.0.11:7400")])
def test_status_keeps_the_endpoints_if_the_names_do_not_tell_the_nodes_apart(other: MemberRow) -> None:
    table = status._table([serving_node("node-0", "node-0.east:7400"), other])
    assert [row[1] for row in table.rows] == ["node-0.east:7400", other.answer.endpoint]


def test_failure_in_the_future_has_its_date_like_a_success(capsys: pytest.CaptureFixture[str]) -> None:
    in_2100_ms = 4_102_444_800_000
    job = Job(
        period_start_ms=0, result="Failed", starts=None, succeeded_at_ms=None, ran_at="a", failed_at_ms=in_2100_ms
    )
    show_jobs({"shop/jobs/report": job}, is_summary=False)
    assert "Failed 2100-01-01 00:00:00 UTC" in capsys.readouterr().out
