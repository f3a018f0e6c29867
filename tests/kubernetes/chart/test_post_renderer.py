"""Helm passes a chart through ``leaderlease inject``: Helm 4 with the plugin, and Helm 3 without it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.helm import CHART, pick, read
from support.prerequisites import require
from support.refusals import names

TEMPLATE = """\
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: {{ .Release.Namespace }}}
spec:
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web, command: [serve]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: test, labels: {app: web}, annotations: {helm.sh/hook: test}}
spec: {containers: [{name: test, image: web}]}
"""


def render(home: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Render a chart that has no value for pod labels, and gives only some objects their namespace."""
    require(shutil.which("helm"), "no helm")
    (home / "web" / "templates").mkdir(parents=True)
    (home / "web" / "Chart.yaml").write_text("{apiVersion: v2, name: web, version: 1.0.0}")
    (home / "web" / "templates" / "all.yaml").write_text(TEMPLATE)
    environ = dict.fromkeys(("HOME", "HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME"), str(home))
    environ["PATH"] = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))

    def helm(*words: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(["helm", *words], env=environ, cwd=home, capture_output=True, text=True, timeout=120)

    if helm("version", "--short").stdout.startswith("v3."):
        arguments = ("inject", *arguments)
    else:
        installed = helm("plugin", "install", CHART / "post-renderer")
        assert installed.returncode == 0, installed.stderr
        environ["LEADERLEASE_ENDPOINTS"] = "127.0.0.1:7400"  # The plugin must ignore it.
    options = (f"--post-renderer-args={one}" for one in arguments)
    return helm("template", "web", "./web", "--namespace", "shop", "--post-renderer", "leaderlease", *options)


def test_chart_gets_the_label_and_the_role_and_is_left_to_the_webhook(tmp_path: Path) -> None:
    ran = render(tmp_path, "--singleton=cache")
    assert ran.returncode == 0, ran.stderr
    objects = read(ran.stdout)
    assert pick(objects, "Service")["spec"]["selector"] == {"app": "web", "leaderlease.dev/role": "leader"}
    assert pick(objects, "Deployment")["spec"]["template"] == {
        "metadata": {"labels": {"app": "web", "leaderlease.dev/singleton": "cache"}},
        "spec": {"containers": [{"name": "web", "image": "web", "command": ["serve"]}]},
    }


@pytest.mark.slow
def test_endpoints_in_the_arguments_inject_the_wrapper(tmp_path: Path) -> None:
    ran = render(tmp_path, "--singleton=cache", "--endpoints=nodes:7400")
    assert ran.returncode == 0, ran.stderr
    names(ran.stdout, "leaderlease-wrapper", "nodes:7400")


@pytest.mark.slow
def test_helm_fails_with_the_error_of_the_command(tmp_path: Path) -> None:
    ran = render(tmp_path)
    assert (ran.returncode, ran.stdout) == (1, "")
    names(ran.stderr, "--endpoints", "--singleton")
