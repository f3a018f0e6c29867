"""The value `logFormat` reaches every program of the chart, and the injected sidecars."""

import json
import subprocess
import sys
from datetime import UTC, datetime
from typing import Any

import pytest

from chart.test_render import pods
from support.helm import Helm, read


def containers(helm: Helm, values: dict[str, Any]) -> dict[str, Any]:
    """Return the chart's containers and init containers by name."""
    specs = [spec for _, spec in pods(read(helm.text(values)))]
    return {one["name"]: one for spec in specs for one in (*spec.get("initContainers", ()), *spec["containers"])}


def variables(container: dict[str, Any]) -> dict[str, Any]:
    """Return the values in the `env` of a container by name."""
    return {one["name"]: one.get("value") for one in container.get("env", ())}


def test_json_format_reaches_every_container_that_logs(helm: Helm) -> None:
    found = containers(helm, {"logFormat": "json"})
    assert found.pop("done")["command"] == ["sleep", "infinity"]
    assert {variables(one)["LEADERLEASE_LOG_FORMAT"] for one in found.values()} == {"json"}
    assert "LOG_FORMAT" not in helm.text({})


@pytest.mark.parametrize(("defaults", "expected"), [({}, "json"), ({"log-format": "text"}, "text")])
def test_sidecars_log_json_unless_the_webhook_has_another_default(helm: Helm, defaults: Any, expected: str) -> None:
    operator = containers(helm, {"logFormat": "json", "webhook": {"defaults": defaults}})["operator"]
    assert json.loads(variables(operator)["LEADERLEASE_INJECT_DEFAULTS"]) == {"log-format": expected}


@pytest.mark.parametrize("name", ["wait", "test"])
def test_script_writes_its_output_and_its_traceback_as_json(helm: Helm, name: str) -> None:
    """Without its variables, a script fails before it connects."""
    [script] = containers(helm, {"logFormat": "json"})[name]["args"]
    script = f"import atexit; atexit.register(lambda: print('100%s\\n', 2))\n{script}"
    done = subprocess.run([sys.executable, "-c", script], env={}, capture_output=True, text=True, timeout=60)
    failure, printed = map(json.loads, (done.stdout + done.stderr).splitlines())
    assert (done.returncode, failure["level"]) == (1, "error")
    assert "KeyError" in failure["traceback"]
    assert datetime.fromisoformat(printed.pop("ts")).tzinfo == UTC
    assert printed == {"level": "info", "logger": "leaderlease.chart", "msg": "100%s\n 2"}
