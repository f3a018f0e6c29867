"""The sidecar's Prometheus metrics.

The Prometheus client library is not used, because it would account for a fifth of the process's memory.
"""

import os
import resource
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path

from leaderlease.background.backlog import DROPPED_HELP, dropped_lines
from leaderlease.sidecar.health import Gate
from leaderlease.sidecar.view import View
from leaderlease.version import __version__

CONTENT_TYPE = b"text/plain; version=0.0.4; charset=utf-8"
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def _labels(pairs: Mapping[str, str]) -> str:
    def escaped(value: str) -> str:
        return value.replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')

    return "{" + ",".join(f'{name}="{escaped(value)}"' for name, value in pairs.items()) + "}" if pairs else ""


def _family(name: str, kind: str, text: str, samples: Iterable[tuple[Mapping[str, str], float]]) -> Iterable[str]:
    yield f"# HELP {name} {text}"
    yield f"# TYPE {name} {kind}"
    for labels, value in samples:
        yield f"{name}{_labels(labels)} {value:.17g}"


def render(
    views: Iterable[View], gate: Gate, *, is_connected: bool, responses: Mapping[int, int], streams: int
) -> bytes:
    """Return the current values of all metrics in the Prometheus text format."""
    named = [(_names(view.name), view) for view in views]
    lines: list[str] = []

    def add(name: str, kind: str, text: str, samples: Iterable[tuple[Mapping[str, str], float]]) -> None:
        lines.extend(_family(f"leaderlease_{name}", kind, text, samples))

    add(
        "is_leader",
        "gauge",
        "1 while this process leads.",
        ((labels, float(view.is_leader())) for labels, view in named),
    )
    add("term", "gauge", "Latest known term of the lease.", ((labels, view.document().term) for labels, view in named))
    add(
        "lease_remaining_seconds",
        "gauge",
        "Seconds until this process must stop leading if no renewal succeeds.",
        ((labels, view.remaining_ms() / 1000) for labels, view in named),
    )
    add(
        "lease_fresh",
        "gauge",
        "1 while the state of the lease is recent enough to be reported.",
        ((labels, float(not view.is_stale())) for labels, view in named),
    )
    add(
        "elected_total", "counter", "Elections won by this process.", ((labels, view.elected) for labels, view in named)
    )
    add(
        "lost_total",
        "counter",
        "Terms that this process lost without releasing them.",
        ((labels, view.lost) for labels, view in named),
    )
    add(
        "transitions_total",
        "counter",
        "Changes of the leader seen by this process.",
        ((labels, view.changes) for labels, view in named),
    )
    if gate.config is not None:
        add(
            "app_healthy",
            "gauge",
            "1 while the application is healthy, 0 while it is unhealthy or not checked yet.",
            [({}, float(bool(gate.is_healthy)))],
        )
        add(
            "app_checks_total",
            "counter",
            "Health checks of the application.",
            (({"result": result}, count) for result, count in gate.checks.items()),
        )
    add("connected", "gauge", "1 while this process is connected to a node.", [({}, float(is_connected))])
    codes = (({"code": str(code)}, count) for code, count in sorted(responses.items()))
    add("http_responses_total", "counter", "Responses of the HTTP API.", codes)
    add("event_streams", "gauge", "Open event streams.", [({}, streams)])
    add("log_lines_dropped_total", "counter", DROPPED_HELP, [({}, dropped_lines())])
    info = {"version": __version__, "python": ".".join(map(str, sys.version_info[:3]))}
    add("build_info", "gauge", "Version of the running software, as a label.", [(info, 1.0)])
    usage = resource.getrusage(resource.RUSAGE_SELF)
    cpu = usage.ru_utime + usage.ru_stime
    lines.extend(_family("process_cpu_seconds_total", "counter", "CPU time of this process.", [({}, cpu)]))
    lines.extend(
        _family("process_resident_memory_bytes", "gauge", "Resident memory of this process.", [({}, resident_bytes())])
    )
    return ("\n".join(lines) + "\n").encode()


def _names(name: str) -> dict[str, str]:
    namespace, _, short = name.partition("/")
    return {"namespace": namespace, "lease": short}


def resident_bytes() -> int:
    """Return this process's resident memory in bytes, or 0 if the platform does not report it."""
    try:
        return int(Path("/proc/self/statm").read_text().split()[1]) * _PAGE_BYTES
    except OSError:
        return 0
