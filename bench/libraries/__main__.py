"""What the libraries add to a handover and to a lock, and their CPU time at rest: ``make bench-libraries``."""

import argparse
import os
import select
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

from checkouts import millicores, spread

from integration.clients.languages import build
from leaderlease import blocking
from leaderlease.local.quorum import LocalQuorum
from support.sidecars import Sidecar, Sidecars
from support.waiting import until

HERE = Path(__file__).parent
SOURCES = {"go": "go/main.go", "node": "node/program.mjs", "java": "java/Program.java"}
PLAIN = "plain HTTP"
HANDOVERS, WARM_HANDOVERS = 30, 3
LOCKS, WARM_LOCKS = 2_000, 500
SETTLE_S = 30
"""For the compilers of Java and Node.js."""
RUNS, RUN_S = 3, 15

Commands = dict[str, list[str]]
Process = subprocess.Popen[bytes]


def start(stack: ExitStack, command: list[str], sidecar: Sidecar, *arguments: str) -> Process:
    """Start a program for a sidecar."""
    variables = os.environ | {"LEADERLEASE_URL": f"http://127.0.0.1:{sidecar.port}"}
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL, "bufsize": 0}
    process = stack.enter_context(subprocess.Popen([*command, *arguments], env=variables, **output))
    stack.callback(process.kill)
    return process


def until_start(programs: list[Process]) -> None:
    """Wait until one of the programs begins to work."""
    (ready, *_), _, _ = select.select([one.stdout for one in programs], [], [], 60)
    assert ready.readline() == b"start\n"


def figures(times_ms: list[float]) -> str:
    """Return the median and the 90th percentile."""
    return f"{statistics.median(times_ms):.2f} ms (p90 {statistics.quantiles(times_ms, n=10)[-1]:.2f})"


def handovers(commands: Commands, client: blocking.Client, sidecars: Sidecars, stack: ExitStack) -> None:
    """Time from a request to step down until the work begins in the other pod. The languages take turns."""
    pairs = {}
    for number, (language, command) in enumerate({PLAIN: [sys.executable, str(HERE / "plain.py")], **commands}.items()):
        name = f"leader-{number}"
        programs = [start(stack, command, sidecars.start(f"{name}-{pod}", name), "leader", "") for pod in "ab"]
        until_start(programs)
        pairs[language] = f"test/{name}", programs
    times_ms: dict[str, list[float]] = {language: [] for language in pairs}
    for _ in range(WARM_HANDOVERS + HANDOVERS):
        for language, (name, programs) in pairs.items():
            until("the standby waits", lambda name=name: client.get(name).candidates)
            time.sleep(0.3)  # at rest
            began_s = time.perf_counter()
            client.step_down(name)
            until_start(programs)
            times_ms[language].append((time.perf_counter() - began_s) * 1000)
    for language, times in times_ms.items():
        print(f"handover, {language}: {figures(times[WARM_HANDOVERS:])}", flush=True)


def locks(commands: Commands, client: blocking.Client, sidecars: Sidecars, stack: ExitStack) -> None:
    """Time a lock and its release, in turns with the same two requests through the language's HTTP client."""
    client.declare("test/keys", keys=True)
    sidecar = sidecars.start("locks", "keys", "--locks", "keys")
    for language, command in commands.items():
        output, _ = start(stack, command, sidecar, "locks", "keys/a", str(WARM_LOCKS + LOCKS)).communicate()
        library, plain = zip(*(map(float, line.split()) for line in output.splitlines()[WARM_LOCKS:]), strict=True)
        print(f"lock, {language}: {figures(list(library))}; {PLAIN}: {figures(list(plain))}", flush=True)


def rest(commands: Commands, client: blocking.Client, sidecars: Sidecars, stack: ExitStack) -> None:
    """Measure each program and its sidecar beside a sidecar that nobody asks, with the default duration."""
    for count in (1, 256):
        with ExitStack() as running:
            processes = {}
            for language in ("nobody", *commands):
                name = f"{language}-{count}"
                client.declare(f"test/{name}", duration="3s", renew_deadline="2s", retry_period="500ms", shards=count)
                sidecar = sidecars.start(name, name, "--shards", name)
                running.callback(sidecar.kill)
                processes[f"sidecar of {language}"] = sidecar.process
                if language in commands:
                    processes[language] = start(running, commands[language], sidecar, "shards", name)
                    for _ in range(count):
                        until_start([processes[language]])
            processes["JVM without a call"] = start(running, commands["java"], sidecar, "idle", "")
            time.sleep(SETTLE_S)
            runs = [millicores(processes, RUN_S) for _ in range(RUNS)]
            if select.select([processes[language].stdout for language in commands], [], [], 0)[0]:
                sys.exit("the programs were not at rest: a shard has begun again")
            for who in processes:
                print(
                    f"at rest with {count} shards, {who}: {spread([run[who] for run in runs])} millicores", flush=True
                )


PARTS = {"handovers": handovers, "locks": locks, "rest": rest}


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", choices=PARTS)
    parts = parser.parse_args().parts or PARTS
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory(dir="/dev/shm") as files:
        commands = {
            language: build(language, (HERE / source).read_text(), Path(tempfile.mkdtemp(dir=data)), is_test=False)
            for language, source in SOURCES.items()
        }
        for part in parts:
            with ExitStack() as stack:
                quorum = stack.enter_context(LocalQuorum(Path(data) / part))
                sidecars = stack.enter_context(closing(Sidecars(Path(files), quorum.endpoints)))
                PARTS[part](commands, stack.enter_context(blocking.connect(quorum.endpoints)), sidecars, stack)


if __name__ == "__main__":
    main()
