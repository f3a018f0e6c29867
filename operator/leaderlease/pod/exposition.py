"""The Prometheus text format, and the metrics that the sidecar and the Lease endpoint share.

prometheus-client would add 3.4 MiB, a tenth of the process's memory, save no code, and write ``1`` as ``1.0``.
"""

import os
import resource
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path

from leaderlease.base.background.log_queue import DROPPED_HELP, dropped_lines
from leaderlease.version import __version__

CONTENT_TYPE = b"text/plain; version=0.0.4; charset=utf-8"
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")

Samples = Iterable[tuple[Mapping[str, str], float]]


class Page:
    """The answer to one scrape."""

    def __init__(self) -> None:
        self._lines: list[str] = []

    def add(self, name: str, kind: str, text: str, samples: Samples) -> None:
        """Add the metric ``leaderlease_<name>``."""
        self._family(f"leaderlease_{name}", kind, text, samples)

    def add_leases(
        self, *, is_leader: Samples, term: Samples, remaining_s: Samples, elected: Samples, lost: Samples
    ) -> None:
        """Add the metrics that every candidate has for each of its leases."""
        self.add("is_leader", "gauge", "1 while this process leads.", is_leader)
        self.add("term", "gauge", "Latest known term of the lease.", term)
        remaining = "Seconds until this process must stop leading if no renewal succeeds."
        self.add("lease_remaining_seconds", "gauge", remaining, remaining_s)
        self.add("elected_total", "counter", "Elections won by this process.", elected)
        self.add("lost_total", "counter", "Terms that this process lost without releasing them.", lost)

    def finish(self, *, is_connected: bool) -> bytes:
        """Add the metrics of the process, and return the page."""
        self.add("connected", "gauge", "1 while this process is connected to a node.", [({}, is_connected)])
        self.add("log_lines_dropped_total", "counter", DROPPED_HELP, [({}, dropped_lines())])
        info = {"version": __version__, "python": ".".join(map(str, sys.version_info[:3]))}
        self.add("build_info", "gauge", "Version of the running software, as a label.", [(info, 1.0)])
        usage = resource.getrusage(resource.RUSAGE_SELF)
        cpu = usage.ru_utime + usage.ru_stime
        self._family("process_cpu_seconds_total", "counter", "CPU time of this process.", [({}, cpu)])
        memory = resident_bytes()
        self._family("process_resident_memory_bytes", "gauge", "Resident memory of this process.", [({}, memory)])
        return ("\n".join(self._lines) + "\n").encode()

    def _family(self, name: str, kind: str, text: str, samples: Samples) -> None:
        self._lines += [f"# HELP {name} {text}", f"# TYPE {name} {kind}"]
        self._lines += [f"{name}{_labels(labels)} {value:.17g}" for labels, value in samples]


def lease_labels(name: str) -> dict[str, str]:
    """Return the labels of the lease ``namespace/name``."""
    namespace, _, short = name.partition("/")
    return {"namespace": namespace, "lease": short}


def resident_bytes() -> int:
    """Return this process's resident memory in bytes, or 0 if the platform does not report it."""
    try:
        return int(Path("/proc/self/statm").read_text().split()[1]) * _PAGE_BYTES
    except OSError:
        return 0


def _labels(pairs: Mapping[str, str]) -> str:
    def escaped(value: str) -> str:
        return value.replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')

    return "{" + ",".join(f'{name}="{escaped(value)}"' for name, value in pairs.items()) + "}" if pairs else ""
