"""The plugin's command line: options, lease names, and the errors that need no cluster."""

import os
import subprocess
import sys
from pathlib import Path

import click
import pytest

from leaderlease import cli
from leaderlease.base.parsing.names import stored_name
from leaderlease.cli.plugin.commands import PROGRAM, root
from leaderlease.cli.plugin.settings import Settings
from support.commands import Cli, Ran
from support.keys import TEXT_KEYS
from support.refusals import refused


@pytest.fixture
def plugin(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cli:
    """Run the plugin in this process, on a machine without kubectl."""
    monkeypatch.setenv("PATH", str(tmp_path))

    def run(*arguments: str) -> Ran:
        return Ran(cli.main(arguments, group=root, program=PROGRAM), *capsys.readouterr())

    return run


def settings_of(line: str) -> Settings:
    """Parse a command line, and return its shared options without running the command."""
    ctx = root.make_context(PROGRAM, line.split(), obj=Settings())
    words = line.split()
    command: click.Command = root
    while isinstance(command, click.Group):
        name = next(word for word in words if word in command.commands)
        words = words[words.index(name) + 1 :]
        command = command.commands[name]
        ctx = command.make_context(name, list(words), parent=ctx)
    return ctx.obj


@pytest.mark.parametrize(
    "line",
    [
        "-n shop --context prod -o json quorum members",
        "quorum members --namespace=shop --context=prod -ojson",
        "-n shop quorum --context prod members -o json",
        "-n other -o yaml --context prod get billing -n shop -o json",
    ],
)
def test_options_work_before_and_after_the_command_and_the_last_one_applies(line: str) -> None:
    assert settings_of(line) == Settings(namespace="shop", context="prod", output="json")


def test_wide_output_is_a_table() -> None:
    assert settings_of("-o json get -o wide").output == "table"


def test_each_value_reaches_kubectl_as_one_argument_with_its_flag() -> None:
    kubectl = settings_of("--as-group a --context=--insecure get --as bob --as-group b --kubeconfig /k").kubectl
    assert kubectl.flags == ["--kubeconfig=/k", "--context=--insecure", "--as=bob", "--as-group=a", "--as-group=b"]


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        (Settings(namespace="shop"), "billing"),
        (Settings(namespace="shop"), "shop/billing"),
        (Settings(all_namespaces=True), "shop/billing"),
        (Settings(), "shop/billing"),
    ],
)
async def test_lease_is_a_name_with_or_without_its_namespace(settings: Settings, text: str) -> None:
    assert await settings.lease(text) == "shop/billing"


@pytest.mark.parametrize("key", ["report-42", "data/a.csv", "shop/a", *TEXT_KEYS], ids=ascii)
async def test_key_is_named_with_its_namespace_or_with_the_option(key: str) -> None:
    name = stored_name(f"shop/jobs/{key}")
    assert await Settings().lease(f"shop/jobs/{key}") == name
    for text in (f"jobs/{key}", f" shop/jobs/{key}\n"):
        assert await Settings(namespace="shop").lease(text) == name


@pytest.mark.parametrize(
    ("line", "what"),
    [
        ("why jobs/a@b -A", ("-A", "jobs/a@b")),
        ("why jobs/a\x01 -n shop", ("shop/jobs/a", "512 bytes")),
        ("why billing -A", ("-A", "billing")),
        ("get -- --raw=x", ("lease name", "--raw=x")),
        ("transfer -- -shop/billing", ("lease name", "-shop/billing")),
        ("get --namespace=--all", ("--namespace", "--all")),
        ("status --quorum=-A", ("--quorum", "-A")),
        ("verify billing 0", ("TERM", "0")),
        ("get -o xml", ("--output", "xml")),
        ("status --timeout 2h", ("--timeout", "2h")),
        ("status --endpoints a:1", ("--endpoints", f"{PROGRAM} status --help")),
        ("ui --listen 0.0.0.0:80", ("--listen", "loopback")),
        ("quorum add node-3 --dry-run", "kubectl scale leaderquorum default"),
        ("quorum remove node-2 --context prod --quorum b", "kubectl --context=prod scale leaderquorum b"),
        ("quorum recover --give-up x", "kubectl describe leaderquorum default"),
    ],
)
def test_bad_command_line_is_refused_before_kubectl_runs(plugin: Cli, line: str, what: tuple[str, ...]) -> None:
    refused(plugin(*line.split()), 2, what)


@pytest.mark.parametrize(
    "line", ["get", "why a/b", "status", "transfer a/b", "verify a/b 1", "quorum compact --above 3", "ui -A"]
)
def test_missing_kubectl_is_named(plugin: Cli, line: str) -> None:
    refused(plugin(*line.split()), 69, ("kubectl", "PATH"))


@pytest.mark.slow
def test_plugin_starts_on_windows_without_the_libraries_of_the_operator(tmp_path: Path) -> None:
    program = (
        "import asyncio, ssl, subprocess, sys, support.windows\n"
        "sys.modules.update(dict.fromkeys(['aiohttp', 'kopf', 'kubernetes']))\n"
        "from leaderlease.__main__ import plugin\n"
        "sys.exit(plugin())"
    )
    variables = {**os.environ, "PATH": str(tmp_path), "PYTHONPATH": str(Path(__file__).parents[3])}
    done = subprocess.run([sys.executable, "-c", program, "why", "a/b"], env=variables, capture_output=True, text=True)
    refused(Ran(done.returncode, done.stdout, done.stderr), 69, "kubectl")


async def test_dot_is_the_namespace_of_kubectl_and_not_that_of_the_pod(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("POD_NAMESPACE", "other")
    settings = Settings(namespace="shop")
    assert await settings.lease(await settings.full_name("./jobs/report")) == "shop/jobs/report"


def test_dot_contradicts_all_namespaces(plugin: Cli) -> None:
    assert "-A cannot be used with the name './jobs'" in plugin("why", "./jobs", "-A").err
