"""A real Prometheus that scrapes pods according to the chart's PodMonitors, and evaluates its PrometheusRule.

The Prometheus operator is not installed, so this module converts each PodMonitor to a scrape configuration. Some
Prometheus builds lack pod discovery, so a thread writes the targets to a file, with the labels that discovery would
add.
"""

import contextlib
import json
import re
import threading
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml

from e2e.harness import kube
from support.prometheus import SCRAPE, Prometheus

ENABLED = ("podMonitor", "prometheusRule")
LOOK_S = 1.0
"""The interval between updates of the pod list."""
META = "__meta_kubernetes"


@contextlib.contextmanager
def prometheus(folder: Path, alert_after: str = "") -> Iterator[Prometheus]:
    """Run Prometheus with the chart's monitors and rules on this machine, which can reach the pods.

    Args:
        folder: The directory for its files.
        alert_after: How long an alert's condition must hold. If empty, the chart's values apply.
    """
    given = {**kube.values(), "metrics": {name: {"enabled": True} for name in ENABLED}}
    bodies = kube.template(kube.CHART, given=given)
    rules, pods = folder / "rules.yaml", folder / "pods.json"
    spec = one(bodies, "PrometheusRule")["spec"]
    for rule in (rule for group in spec["groups"] for rule in group["rules"]):
        if alert_after and "alert" in rule:
            rule["for"] = alert_after
    rules.write_text(yaml.safe_dump(spec))
    write_pods(pods)
    jobs = [job for body in bodies if body["kind"] == "PodMonitor" for job in scrape_jobs(body, pods)]
    stop = threading.Event()
    discovery = threading.Thread(target=discover, args=(pods, stop), daemon=True)
    found = Prometheus(folder, {}, rules, jobs)
    discovery.start()
    try:
        yield found
    finally:
        stop.set()
        found.stop()
        discovery.join()


def one(bodies: list[dict[str, Any]], kind: str) -> dict[str, Any]:
    """Return the only object of the given kind in ``bodies``."""
    (found,) = (body for body in bodies if body["kind"] == kind)
    return found


# --- pods ----------------------------------------------------------------------------------------------------


def discover(file: Path, stop: threading.Event) -> None:
    """Rewrite the target file periodically until ``stop`` is set."""
    while not stop.wait(LOOK_S):
        with contextlib.suppress(AssertionError):  # if kubectl fails, keep the previous targets
            write_pods(file)


def write_pods(file: Path) -> None:
    """Write a target for each port of each container of each pod."""
    found = [target for pod in kube.get("pods", "-A") for target in targets(pod)]
    new = file.with_suffix(".new")
    new.write_text(json.dumps(found))
    new.rename(file)


def targets(pod: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the scrape targets of a pod with their discovery labels, if the pod has an IP address."""
    metadata, spec, status = pod["metadata"], pod["spec"], pod["status"]
    about = {"namespace": metadata["namespace"], "pod_name": metadata["name"], "pod_phase": status["phase"]}
    for label, value in (metadata.get("labels") or {}).items():
        about[f"pod_label_{_safe(label)}"] = value
        about[f"pod_labelpresent_{_safe(label)}"] = "true"
    for key, value in (metadata.get("annotations") or {}).items():
        about[f"pod_annotation_{_safe(key)}"] = value
    for container in (*spec["containers"], *spec.get("initContainers", ())) if status.get("podIP") else ():
        for port in container.get("ports", ()):
            names = {"pod_container_name": container["name"], "pod_container_port_name": port.get("name", "")}
            yield {
                "targets": [f"{status['podIP']}:{port['containerPort']}"],
                "labels": {f"{META}_{name}": value for name, value in {**about, **names}.items()},
            }


# --- monitors ------------------------------------------------------------------------------------------------


def scrape_jobs(monitor: Mapping[str, Any], pods: Path) -> Iterator[dict[str, Any]]:
    """Yield the scrape jobs that the Prometheus operator would create for a PodMonitor, with a shorter interval."""
    spec, metadata = monitor["spec"], monitor["metadata"]
    is_any = (spec.get("namespaceSelector") or {}).get("any")
    for number, endpoint in enumerate(spec["podMetricsEndpoints"]):
        yield {
            "job_name": f"podMonitor/{metadata['namespace']}/{metadata['name']}/{number}",
            "honor_labels": endpoint.get("honorLabels", False),
            "metrics_path": endpoint["path"],
            "scrape_interval": SCRAPE,
            "file_sd_configs": [{"files": [str(pods)], "refresh_interval": f"{LOOK_S:.0f}s"}],
            "relabel_configs": [
                *([] if is_any else [keep("namespace", metadata["namespace"])]),
                keep("pod_phase", "Running"),
                *selected(spec["selector"]),
                keep("pod_container_port_name", endpoint["port"]),
                copy("namespace", "namespace"),
                copy("pod_container_name", "container"),
                copy("pod_name", "pod"),
                *map(relabeling, endpoint.get("relabelings") or ()),
            ],
        }


def relabeling(rule: Mapping[str, Any]) -> dict[str, Any]:
    """Return a relabeling of a PodMonitor as Prometheus spells it."""
    names = {"sourceLabels": "source_labels", "targetLabel": "target_label", "replacement": "replacement"}
    return {names[key]: value for key, value in rule.items()}


def selected(selector: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the Prometheus relabeling rules that implement a label selector."""
    for label, value in (selector.get("matchLabels") or {}).items():
        yield keep(f"pod_label_{_safe(label)}", value)
    for expression in selector.get("matchExpressions") or ():
        assert expression["operator"] == "Exists", expression
        yield keep(f"pod_labelpresent_{_safe(expression['key'])}", "true")


def keep(source: str, value: str) -> dict[str, Any]:
    """Return a relabeling rule that keeps only the targets with this value."""
    return {"action": "keep", "source_labels": [f"{META}_{source}"], "regex": re.escape(value)}


def copy(source: str, label: str) -> dict[str, Any]:
    """Return a relabeling rule that copies a discovery label to a target label."""
    return {"source_labels": [f"{META}_{source}"], "target_label": label}


def _safe(label: str) -> str:
    return re.sub(r"[^a-zA-Z0-9_]", "_", label)
