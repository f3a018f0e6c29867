"""A real Prometheus on loopback that scrapes a test's targets and evaluates the chart's rules."""

import contextlib
import json
import math
import shutil
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, cast

import yaml

from support.prerequisites import require
from support.program import Program, free_ports
from support.waiting import PATIENCE_S, until

SCRAPE = "500ms"
POINTS_MAX = 1000
"""The number of points per series above which a range query takes longer steps."""


class Prometheus(Program):
    """One Prometheus server.

    Args:
        folder: The directory for its configuration, data and log.
        targets: The labels to add for each target. A target is host:port, or a port on 127.0.0.1.
        rules: The rule file to evaluate.
        jobs: Additional scrape configurations.
    """

    def __init__(
        self,
        folder: Path,
        targets: Mapping[int | str, Mapping[str, str]],
        rules: Path,
        jobs: Sequence[Mapping[str, Any]] = (),
    ) -> None:
        require(shutil.which("prometheus"), "no prometheus (Debian: prometheus)")
        (self.port,) = free_ports(1)
        config = folder / "prometheus.yaml"
        static = [
            {"targets": [at if isinstance(at, str) else f"127.0.0.1:{at}"], "labels": dict(labels)}
            for at, labels in targets.items()
        ]
        content = {
            "global": {"scrape_interval": SCRAPE, "scrape_timeout": SCRAPE, "evaluation_interval": SCRAPE},
            "rule_files": [str(rules)],
            "scrape_configs": [
                {"job_name": "leaderlease", "honor_labels": True, "static_configs": static},
                *map(dict, jobs),
            ],
        }
        config.write_text(yaml.safe_dump(content))
        super().__init__("prometheus", folder / "prometheus.log")
        command = [
            *("prometheus", f"--config.file={config}", f"--storage.tsdb.path={folder / 'data'}"),
            *(f"--web.listen-address=127.0.0.1:{self.port}", "--log.level=warn"),
        ]
        self._started_s = time.time()
        self.launch(command)

    def ask(self, path: str, **parameters: str) -> Any:
        """Call the Prometheus API, and return the ``data`` field.

        Raises:
            AssertionError: Prometheus rejected the request. The message contains its error.
        """
        url = f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=10) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as error:
            with error:
                if error.code == 503:
                    raise  # Prometheus is still starting
                raise AssertionError(f"{parameters}: {error.read().decode()}") from None

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Run an instant query, and return the series."""
        found: list[dict[str, Any]] = self.ask("query", query=expression)["result"]
        return found

    def query_range(self, expression: str) -> list[dict[str, Any]]:
        """Run a range query from the start of this server until now, and return the series."""
        end_ms = math.ceil(time.time() * 1000)
        span_s = end_ms / 1000 - self._started_s
        step_s = math.ceil(span_s / POINTS_MAX)
        # With a whole number of steps, the last point includes the latest scrape.
        start_ms = end_ms - math.ceil(span_s / step_s) * step_s * 1000
        times = {"start": f"{start_ms / 1000:.3f}", "end": f"{end_ms / 1000:.3f}", "step": str(step_s)}
        found: list[dict[str, Any]] = self.ask("query_range", query=expression, **times)["result"]
        return found

    def label_values(self, label: str, selector: str) -> list[str]:
        """Return the values that a label has in the selected series."""
        found: list[str] = self.ask(f"label/{label}/values", **{"match[]": selector})
        return found

    def until[T](self, what: str, look: Callable[[], T], patience_s: float = PATIENCE_S) -> T:
        """Poll ``look``, and return its first truthy result."""

        def seen() -> T | None:
            assert self.is_running, self.output
            # Connection errors are temporary: Prometheus is not listening yet.
            with contextlib.suppress(urllib.error.URLError, ConnectionError):
                return look()
            return None

        return cast(T, until(what, seen, patience_s))
