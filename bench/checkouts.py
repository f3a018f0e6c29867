"""Runs this checkout and others with the same interpreter and libraries, so that one run can compare them."""

import argparse
import os
import re
import statistics
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path

HERE = Path(__file__).resolve().parent.parent


def add_checkouts(parser: argparse.ArgumentParser) -> None:
    """Add the argument ``beside``."""
    parser.add_argument("beside", nargs="*", type=Path, help="other checkouts, which are measured in the same run")


def environments(beside: list[Path]) -> dict[str, dict[str, str]]:
    """Return the environment in which ``python -m leaderlease`` runs each checkout, by the checkout's name."""
    # Otherwise each start would compile the package again.
    inherited = {key: value for key, value in os.environ.items() if key != "PYTHONDONTWRITEBYTECODE"}
    folders = {"this checkout": HERE} | {str(folder): folder.resolve(strict=True) for folder in beside}
    return {name: inherited | {"PYTHONPATH": str(folder / "operator")} for name, folder in folders.items()}


def cpu_s(process: subprocess.Popen[bytes]) -> float:
    """Return the CPU time that a process has used, in seconds, including its threads that have ended."""
    # The clock of clock_getcpuclockid(3). /proc counts in steps of 10 ms, which is too coarse for a process at rest.
    return time.clock_gettime(~process.pid << 3 | 2)


def memory(process: subprocess.Popen[bytes]) -> dict[str, float]:
    """Return the memory of a process in MiB, by the kernel's names."""
    status = Path(f"/proc/{process.pid}/status").read_text()
    return {key: int(kib) / 1024 for key, kib in re.findall(r"(VmRSS|VmHWM|RssFile):\s+(\d+)", status)}


def millicores[Key](processes: Mapping[Key, subprocess.Popen[bytes]], seconds: float) -> dict[Key, float]:
    """Wait, and return the share of a core that each process has used meanwhile, in thousandths."""
    before = {key: cpu_s(process) for key, process in processes.items()}
    time.sleep(seconds)
    if ended := [process.args for process in processes.values() if process.poll() is not None]:
        raise SystemExit(f"a process has exited: {ended[0]!r}")
    return {key: (cpu_s(process) - before[key]) / seconds * 1000 for key, process in processes.items()}


def spread(values: list[float]) -> str:
    """Return the median, with the lowest and the highest value."""
    return f"{statistics.median(values):.1f} ({min(values):.1f} to {max(values):.1f})"
