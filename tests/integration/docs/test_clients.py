"""The sidecar clients in Go, Java and JavaScript follow the rules of docs/sidecar.md."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.local.quorum import LocalQuorum
from support.durations import SHORT_LEASE
from support.manual import ROOT
from support.prerequisites import require
from support.program import Program
from support.proxies import dead_proxy
from support.sidecars import Sidecars
from support.waiting import PATIENCE_S, until

SOURCES = {"go": "go/app.go", "java": "java/App.java", "node": "javascript/app.mjs"}
Start = Callable[..., Program]


@pytest.fixture(scope="module", params=SOURCES)
def command(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """Return the command that runs a client."""
    return build(request.param, ROOT / "examples" / SOURCES[request.param], tmp_path_factory.mktemp("client"))


def build(tool: str, source: Path, folder: Path) -> list[str]:
    """Return the command that runs a source file."""
    require(shutil.which(tool), f"no {tool} (the examples need Go 1.27, JDK 25 and Node.js 26)")
    if tool != "go":
        return [tool, str(source)]
    program = str(folder / "app")
    # The machine may have no C compiler, and the user no home directory.
    variables = {"CGO_ENABLED": "0", "GOCACHE": str(ROOT / "build" / "go-cache"), "GOPATH": str(ROOT / "build" / "go")}
    # The first build compiles the standard library. Keep that short, and leave a processor to the other tests.
    options = ["-p=1", "-gcflags=all=-N -l -dwarf=false"]
    subprocess.run(["go", "build", *options, "-o", program, source], env=os.environ | variables, check=True)
    return [program]


@pytest.fixture
def sidecars(tmp_path: Path) -> Iterator[Sidecars]:
    with LocalQuorum(tmp_path / "quorum", 1) as quorum, closing(Sidecars(tmp_path, quorum.endpoints)) as made:
        yield made


@pytest.fixture
def start(command: list[str], tmp_path: Path) -> Iterator[Start]:
    """Return a function that starts a client for a port. One shared log shows the order of all work."""
    with ExitStack() as stack:

        def start_one(port: int, *arguments: str) -> Program:
            client = Program("client", tmp_path / "clients.log")
            variables = {**os.environ, **dead_proxy(), "LEADERLEASE_URL": f"http://127.0.0.1:{port}"}
            client.launch([*command, *arguments], variables)
            stack.callback(lambda: print(client.tail()))
            stack.callback(client.kill)
            return client

        yield start_one


def terms(client: Program) -> list[int]:
    """Return the term of each action in the shared log."""
    return [int(term) for term in re.findall(r"worked with term (\d+)", client.output)]


def test_work_does_not_overlap_in_a_transfer_beside_a_frozen_sidecar_or_at_sigterm(
    sidecars: Sidecars, start: Start
) -> None:
    """The first sidecar has so long a grace period that only its client can release the lease."""
    first = sidecars.start("first", "billing", "--step-down-grace", "600")
    first.until_leader()
    second = sidecars.start("second", "billing", "--duration", SHORT_LEASE)
    start(second.port)
    client = start(first.port)
    with blocking.connect(sidecars.endpoints) as observer:
        until("the first client works", lambda: 1 in terms(client))
        until("the second sidecar waits", lambda: "second" in observer.get("test/billing").candidates)

    assert first.ask("POST", "/v1/leases/billing/transfer", json.dumps({"successor": "second"})).status == 202
    until("the second client works", lambda: 2 in terms(client))

    before = len(client.output)
    second.signal(signal.SIGSTOP)
    until("its request times out", lambda: "standing by" in client.output[before:])
    until("the first client works again", lambda: 3 in terms(client))

    second.signal(signal.SIGCONT)
    with blocking.connect(sidecars.endpoints) as observer:
        until("the second sidecar has seen its loss", lambda: second.document()["term"] == 3)
        until("it waits again", lambda: "second" in observer.get("test/billing").candidates)
    client.stop()
    until("the second client works again", lambda: 4 in terms(client))
    assert terms(client) == sorted(terms(client))


@pytest.mark.slow
def test_client_works_under_a_permanent_lock_with_a_term_above_32_bits(sidecars: Sidecars, start: Start) -> None:
    with blocking.connect(sidecars.endpoints) as administrator:
        administrator.quorum.compact(above=2**38)
    sidecar = sidecars.start("pod", "lock", "--duration", "never")
    client = start(sidecar.port)
    assert until("it works", lambda: terms(client))[0] == sidecar.document()["token"] > 2**38


@pytest.mark.slow
def test_client_does_not_work_on_an_answer_that_is_late_or_incomplete(sidecars: Sidecars, start: Start) -> None:
    """The test relays a real sidecar's answers. Each request shows that the client is done with the one before."""
    sidecar = sidecars.start("pod", "billing", "--max-remaining", "0.6s")
    sidecar.until_leader()
    with socket.create_server(("127.0.0.1", 0)) as relay, ExitStack() as connections:
        relay.settimeout(PATIENCE_S)
        client = start(relay.getsockname()[1])

        def answer(*, delay_s: float = 0, is_whole: bool = True) -> None:
            connection = connections.enter_context(relay.accept()[0])
            with suppress(ConnectionError):  # On a busy machine, the client may have given up.
                connection.recv(4096)
                body = sidecar.ask("GET", "/").body
                time.sleep(delay_s)
                head = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(body)
                connection.sendall(head + (body if is_whole else body[:-10]))

        for _ in range(2):
            answer(delay_s=0.6)
            answer(is_whole=False)
        assert terms(client) == []
        until("it works on a timely answer", lambda: answer() or terms(client))
