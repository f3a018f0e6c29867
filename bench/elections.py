"""Prints how long a vacant lease waits for its next holder on slow networks and disks, in virtual time.

The scenes are those of ``tests/simulation/slow``. Each checkout runs them with its own nodes and SDK.
"""

import argparse
import logging
import math
import statistics
import subprocess
import sys

from checkouts import HERE, add_checkouts, environments

from simulation.slow import scenes
from simulation.slow.profiles import FSYNCS_MS, ONE_WAYS_MS, SIZES, Profile


def shown(wait_s: float) -> str:
    """Return a wait in seconds."""
    return f"{wait_s:.3g}" if math.isfinite(wait_s) else f"over {scenes.WAIT_MAX_S:g}"


def print_table(seeds: int) -> None:
    """Measure the nodes that this process imports."""
    logging.disable(logging.CRITICAL)
    print("| Round trip (ms) | Fsync (ms) | Ideal (s) | Median (s) | Longest (s) |\n|---|---|---|---|---|")
    for one_way_ms in ONE_WAYS_MS:
        for fsync_ms in FSYNCS_MS:
            quorums = [Profile(one_way_ms, fsync_ms, *size) for size in SIZES]
            runs = (scenes.play(scenes.vacancies, profile, seed) for profile in quorums for seed in range(seeds))
            waits_s = [wait_s for run in runs for wait_s in run]
            times = " | ".join(map(shown, (quorums[0].ideal_s, statistics.median(waits_s), max(waits_s))))
            print(f"| {2 * one_way_ms} | {fsync_ms:,} | {times} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_checkouts(parser)
    parser.add_argument("--seeds", type=int, default=5, help="runs of each quorum")
    parser.add_argument("--here", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.here:
        print_table(options.seeds)
        return
    for name, environment in environments(options.beside).items():
        print(f"\n{name}\n", flush=True)
        environment["PYTHONPATH"] += f":{HERE / 'tests'}"
        subprocess.run([sys.executable, __file__, "--here", f"--seeds={options.seeds}"], env=environment, check=True)


if __name__ == "__main__":
    main()
