"""The benchmark scenario ``sessions``: what many TLS sessions cost the node that serves them."""

import datetime
import time
from pathlib import Path
from typing import Final

from leaderlease.cli.bench.scenarios import Bench, Load, cpu_seconds, fresh, peak_mib
from leaderlease.local.quorum import LocalNode

DURATION_MS: Final = 15_000
CA_FILE: Final = "ca.crt"


def tls_options(folder: Path) -> tuple[str, ...]:
    """Write a new CA and a certificate for 127.0.0.1 into ``folder``, and return the options of nodes that use them."""
    from leaderlease.controller.pki.issue import new_ca, new_certificate

    now = datetime.datetime.now(datetime.UTC)
    ca = new_ca("leaderlease-bench", now, days=1)
    pair = new_certificate(ca, kind="node", names=("127.0.0.1",), now=now, days=1)
    options: list[str] = []
    for flag, name, content in (
        ("--tls-ca", CA_FILE, ca.certificate),
        ("--tls-cert", "tls.crt", pair.certificate),
        ("--tls-key", "tls.key", pair.key),
    ):
        (folder / name).write_bytes(content)
        options += [flag, str(folder / name)]
    return tuple(options)


def sessions(bench: Bench) -> dict[str, float]:
    """Measure one node that serves many TLS sessions, each with a lease. The quorum must use ``tls_options``."""
    assert bench.quorum is not None
    load = bench.start(
        "sessions",
        ca=str(bench.quorum.data / CA_FILE),
        prefix=fresh("session"),
        count=bench.sizes.tls_sessions,
        duration_ms=DURATION_MS,
        seconds=bench.sizes.tls_sessions_s,
    )
    return measure_nodes(load, bench.nodes)


def measure_nodes(load: Load, nodes: list[LocalNode]) -> dict[str, float]:
    """Return the result of a load, with the highest peak memory and the highest share of a core among the nodes.

    The share is CPU time between the load's lines "ready" and "done".
    """
    load.wait_for("ready")
    started = time.monotonic()
    before = [cpu_seconds([node]) for node in nodes]
    load.wait_for("done")
    spent_s = max(cpu_seconds([node]) - earlier for node, earlier in zip(nodes, before, strict=True))
    percent = 100 * spent_s / (time.monotonic() - started)
    return {"node_mib": max(map(peak_mib, nodes)), "node_percent": percent, **load.result()}
