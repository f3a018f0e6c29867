"""The sidecar examples release the lease after finishing their work. They run with real sidecars and nodes."""

import os
import signal
import socket
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from leaderlease import blocking
from support.durations import LONG_LEASE, SHORT_LEASE
from support.manual import ROOT, block, example_program
from support.processes import Quorum
from support.program import Program, free_ports
from support.proxies import dead_proxy
from support.sidecars import Sidecar, Sidecars, ask
from support.tables import first_in_ci
from support.waiting import until

SERVER = (ROOT / "examples" / "python" / "leader_only_server.py").read_text()
BILLING = example_program("billing.yaml")
NO_TIMER = ("--step-down-grace", "600")
"""A grace period so long that, within a test, only the application can release the lease."""
Start = Callable[..., tuple[Sidecar, Program]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Return a function that starts a sidecar for the lease ``billing`` together with an example program."""
    programs: list[Program] = []
    with Quorum(tmp_path / "quorum", 1) as nodes:
        sidecars = Sidecars(tmp_path, nodes.endpoints)

        def start_one(name: str, code: str, *arguments: str, duration: str = LONG_LEASE) -> tuple[Sidecar, Program]:
            sidecar = sidecars.start(name, "billing", "--duration", duration, *NO_TIMER)
            variables = {"LEADERLEASE_FILE": str(sidecar.file), "LEADERLEASE_URL": f"http://127.0.0.1:{sidecar.port}"}
            program = Program(name, tmp_path / f"{name}.out")
            program.launch([sys.executable, "-u", "-c", code, *arguments], os.environ | dead_proxy() | variables)
            programs.append(program)
            until(f"{name} has started", lambda: program.output)
            return sidecar, program

        yield start_one
        for program in programs:
            program.kill()
        sidecars.close()


def end_term(how: str, sidecar: Sidecar, program: Program) -> None:
    """Make the leader release its lease, by sending either SIGTERM or a step-down request."""
    if how == "SIGTERM":
        program.signal(signal.SIGTERM)
    else:
        assert sidecar.ask("POST", "/v1/leases/billing/step-down").status == 202


@pytest.mark.parametrize("how", first_in_ci(["step-down", "SIGTERM"]))
def test_billing_example_releases_lease_on_step_down_request_or_sigterm(start: Start, how: str) -> None:
    """The test also checks that the example listens on its probe port."""
    ports = free_ports(2)
    sidecar, program = start("first", BILLING.replace("8080", str(ports[0])))
    until("it leads", lambda: "I lead, under term 1" in program.output)
    socket.create_connection(("127.0.0.1", ports[0])).close()
    _, other = start("second", BILLING.replace("8080", str(ports[1])))
    end_term(how, sidecar, program)
    until("the other leads", lambda: "I lead, under term 2" in other.output)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["step-down", "SIGTERM"])
def test_example_server_finishes_in_flight_requests_before_it_releases_the_lease(
    start: Start, tmp_path: Path, how: str
) -> None:
    """The first request blocks until the test writes to a pipe.

    New requests are forwarded to a second server, which stands in for the Service.
    """
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    path = f"Path({str(pipe)!r})"
    slow = SERVER.replace('return b"done\\n"', f"return {path}.read_bytes() if {path}.exists() else b'early'")
    port, next_port = free_ports(2)
    sidecar, program = start("first", slow.replace("= 3.0", "= 60.0"), str(port), f"127.0.0.1:{next_port}")
    sidecar.until_file(is_leader=True)
    other, _ = start("second", SERVER, str(next_port))
    assert [ask(next_port, "GET", path).status for path in ("/", "/healthz")] == [503, 200]
    with ThreadPoolExecutor() as pool:
        in_flight = pool.submit(ask, port, "GET", "/")
        with pipe.open("w") as work:
            pipe.unlink()  # The next request may arrive before the server learns that it must step down.
            end_term(how, sidecar, program)
            until("it begins no more work", lambda: ask(port, "GET", "/", Passed_On="true").status == 503)
            later = pool.submit(ask, port, "GET", "/")
            assert other.ask("GET", "/v1/leases/billing/verify?term=1").status == 200
            work.write("finished")
        assert in_flight.result().body == b"finished"
        answer = later.result()
    assert (answer.status, answer.body, answer.headers["connection"]) == (200, b"done\n", "close")
    assert other.is_leader()


def test_billing_example_stops_by_its_own_clock_beside_a_frozen_sidecar(start: Start) -> None:
    """The usual timeout is made too long to help."""
    sidecar, program = start(
        "first", BILLING.replace("8080", "0").replace("WAIT_S = 1", "WAIT_S = 600"), duration=SHORT_LEASE
    )
    until("it leads", lambda: "I lead" in program.tail(1))
    sidecar.signal(signal.SIGSTOP)
    until("it stands by", lambda: "I stand by" in program.tail(1))


@pytest.mark.slow
def test_example_server_has_stopped_when_a_frozen_sidecar_is_replaced(start: Start) -> None:
    port, next_port = free_ports(2)
    sidecar, _ = start("first", SERVER, str(port), duration=SHORT_LEASE)
    until("it works", lambda: ask(port, "GET", "/").status == 200)
    sidecar.signal(signal.SIGSTOP)
    start("second", SERVER, str(next_port))[0].until_leader()
    assert ask(port, "GET", "/").status == 503


@pytest.mark.slow
def test_job_recipe_says_that_it_waits_and_ends_when_its_pod_leads(start: Start) -> None:
    sidecar, leader = start("first", BILLING.replace("8080", "0"))
    until("it leads", lambda: "I lead" in leader.output)
    _, job = start("second", block("recipes.md", "python", "/leader"))
    until("it says why it waits", lambda: "503" in job.output)
    end_term("SIGTERM", sidecar, leader)
    assert job.exit_code() == 0


@pytest.mark.slow
@pytest.mark.parametrize("file", ["billing.yaml", "locks.yaml", "shards.yaml"])
def test_example_says_that_its_sidecar_is_missing_and_works_once_it_runs(file: str, tmp_path: Path) -> None:
    options, success = {
        "billing.yaml": (("--lease", "billing"), "I lead"),
        "locks.yaml": (("--locks", "jobs"), "I hold report-42"),
        "shards.yaml": (("--shards", "queues", "--app-port", "none"), "I own [0, 1]"),
    }[file]
    address = f"127.0.0.1:{free_ports(1)[0]}"
    program, sidecar = Program("example", tmp_path / "example.log"), Program("sidecar", tmp_path / "sidecar.log")
    with Quorum(tmp_path / "quorum", 1) as nodes, ExitStack() as stack:
        stack.callback(program.kill)
        stack.callback(sidecar.kill)
        with blocking.connect(nodes.endpoints) as client:
            client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
            client.declare("shop/queues", shards=2, duration=LONG_LEASE)
        variables = os.environ | dead_proxy() | {"LEADERLEASE_URL": f"http://{address}"}
        program.launch([sys.executable, "-u", "-c", example_program(file).replace("8080", "0")], variables)
        until("it says why it waits", lambda: "Connection refused" in program.output)
        command = [sys.executable, "-m", "leaderlease", "sidecar", "--namespace", "shop", "--listen", address]
        sidecar.launch([*command, "--endpoints", nodes.endpoints[0], *options])
        until("it works", lambda: success in program.output)
