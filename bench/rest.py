"""CPU time, wake-ups and memory of a sidecar at rest: ``make bench-rest``.

A leader and a standby run beside a process that only holds a lease with the SDK, all with TLS and with the timers of a
default LeaderLease. The speed of a core varies, so their CPU time is also given as a multiple of that process's time in
the same seconds. As after injection, the sidecars watch a port and a lock file, and have their files in memory.
"""

import argparse
import contextlib
import json
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from checkouts import add_checkouts, environments, memory, millicores, spread

from leaderlease.cli.bench.sessions import CA_FILE, tls_options
from leaderlease.local.ports import free_ports
from leaderlease.local.quorum import LocalQuorum

PROGRAM = ("-m", "leaderlease")
TIMERS = ("--duration=3s", "--renew-deadline=2s", "--retry-period=500ms")
SETTLE_S = 6
RUNS = 3
SDK = "SDK client"
HOLDER = """
import asyncio, sys, leaderlease
async def main():
    async with leaderlease.connect() as client, client.lead(sys.argv[1], "sdk"):
        await asyncio.Event().wait()
asyncio.run(main())
"""


def sidecar(lease: str, identity: str, folder: Path, application: socket.socket) -> list[str]:
    """Return the arguments of Python for a sidecar."""
    return [
        *PROGRAM,
        "sidecar",
        f"--lease={lease}",
        f"--identity={identity}",
        f"--listen=127.0.0.1:{free_ports()}",
        f"--listen-pod=127.0.0.1:{free_ports()}",
        f"--state-dir={folder}",
        f"--file={folder / 'leader.json'}",
        f"--lock-file={folder / 'app.lock'}",
        f"--app-port={application.getsockname()[1]}",
    ]


def wake_ups(process: subprocess.Popen[bytes]) -> Counter[str]:
    """Return how often each thread of a process has gone to sleep. A thread that has ended is missing."""
    found: Counter[str] = Counter()
    for thread in Path(f"/proc/{process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            status = (thread / "status").read_text()
            found[thread.name] = int(re.findall(r"\bvoluntary_ctxt_switches:\s+(\d+)", status)[0])
    return found


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=15, help="of each run")
    add_checkouts(parser)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        data = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        files = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        application = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        quorum = stack.enter_context(LocalQuorum(data, options=tls_options(data)))
        connection = {"LEADERLEASE_ENDPOINTS": ",".join(quorum.endpoints), "LEADERLEASE_TLS_CA": str(data / CA_FILE)}
        checkouts = {name: variables | connection for name, variables in environments(arguments.beside).items()}
        processes: dict[tuple[str, str], subprocess.Popen[bytes]] = {}

        def start(checkout: str, who: str, words: list[str]) -> None:
            process = subprocess.Popen([sys.executable, *words], env=checkouts[checkout], stderr=subprocess.DEVNULL)
            processes[checkout, who] = stack.enter_context(process)
            stack.callback(process.kill)

        for number, (checkout, variables) in enumerate(checkouts.items()):
            for lease in (f"bench/sdk-{number}", f"bench/rest-{number}"):
                declare = [sys.executable, *PROGRAM, "declare", lease, *TIMERS]
                subprocess.run(declare, env=variables, check=True, stdout=subprocess.DEVNULL)
            start(checkout, SDK, ["-c", HOLDER, f"bench/sdk-{number}"])
        for who in ("leader", "standby"):
            for number, checkout in enumerate(checkouts):
                start(checkout, who, sidecar(f"bench/rest-{number}", who, files / f"{who}-{number}", application))
            time.sleep(SETTLE_S)
        before = {key: wake_ups(process) for key, process in processes.items()}
        runs = [millicores(processes, arguments.seconds) for _ in range(RUNS)]
        woken = {key: (wake_ups(process) - before[key]).total() for key, process in processes.items()}
        if any(json.loads(path.read_text())["token"] != 1 for path in files.glob("leader-*/leader.json")):
            sys.exit("the processes were not at rest: a leader has lost its lease")
        for checkout, who in sorted(processes):
            used = [run[checkout, who] for run in runs]
            ratios = [run[checkout, who] / run[checkout, SDK] for run in runs]
            rate, mib = woken[checkout, who] / (RUNS * arguments.seconds), memory(processes[checkout, who])
            print(
                f"{checkout}, {who}: {spread(used)} millicores, {spread(ratios)} times the {SDK}; "
                f"{rate:.1f} wake-ups a second; RSS {mib['VmRSS']:.1f} MiB, of which {mib['RssFile']:.1f} are files"
            )


if __name__ == "__main__":
    main()
