"""``--log-format``: how it is chosen, and the JSON logs of real nodes, sidecars and wrappers."""

import os
import select
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import pytest

from leaderlease import blocking
from leaderlease.cli import root
from leaderlease.cli.log_format import wants_json
from support.commands import Candidate, Cli, Ran, is_one_sentence
from support.durations import LONG_LEASE
from support.json_logs import having, records
from support.processes import Quorum
from support.program import Program
from support.refusals import refused
from support.waiting import PATIENCE_S, until

VARIABLE = "LEADERLEASE_LOG_FORMAT"
COMMAND = (sys.executable, "-m", "leaderlease")
JSON = ("--log-format", "json")
Start = Callable[..., Program]


def _run(*words: str, stdin: str = "") -> Ran:
    ran = subprocess.run([*COMMAND, *words], input=stdin, capture_output=True, text=True, timeout=PATIENCE_S)
    return Ran(ran.returncode, ran.stdout, ran.stderr)


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Start a command with the variable set, and wait until it is elected."""
    program = Program("holder", tmp_path / "holder.log")

    def launch(*words: str) -> Program:
        program.launch([*COMMAND, *words], {**os.environ, VARIABLE: "json"})
        until("the election", lambda: "elected" in program.output)
        return program

    yield launch
    program.kill()


@pytest.mark.parametrize(
    ("line", "variable", "is_json"),
    [
        ("sidecar", "", False),
        ("sidecar", " JSON ", True),
        ("sidecar --log-format text", "json", False),
        ("sidecar --log-format yaml", "json", True),
        ("sidecar --unknown word --log-format=json", "", True),
        ("sidecar --help", "json", False),
        ("operator stray --log-format text --log-format json", "", True),
        ("run --unknown word --log-format json -- true", "", True),
        ("run --once --log-format json true --help", "", True),
        ("run -qq --lease a/b true --log-format json", "", False),
        ("run -- true --log-format text", "json", True),
        ("node --unknown --config json.toml", "", True),
        ("node --config json.toml", "text", False),
        ("node --config missing.toml", "", False),
        ("node --name inspect", "json", True),
        ("node inspect data", "json", False),
        ("certificates", "json", True),
        *((name, "json", False) for name in ("status", "dev", "demo", "bench", "inject")),
    ],
)
def test_flag_overrides_variable_which_overrides_file(
    line: str, variable: str, is_json: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(VARIABLE, variable)
    Path("json.toml").write_text("log-format = 'json'")
    name, *words = line.split()
    command = root.get_command(click.Context(root), name)
    assert command is not None
    assert wants_json(command, words) is is_json


@pytest.mark.parametrize("name", ["node", "operator", "sidecar", "run", "certificates"])
def test_unknown_format_is_refused(cli: Cli, name: str) -> None:
    refused(cli(name, "--log-format", "yaml"), 2, ("--log-format", "'yaml'"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "node --nope",
        "operator --inject-defaults [",
        "sidecar --duration x",
        "run --wait x",
        "certificates --cert-days 1",
    ],
)
def test_mistake_before_the_flag_is_reported_as_json(line: str) -> None:
    ran = _run(*line.split(), *JSON)
    (record,) = records(ran.err)
    assert (ran.code, ran.out, record["level"]) == (2, "", "error")
    assert line.split()[1] in record["msg"]


@pytest.mark.slow
def test_format_is_read_from_a_piped_configuration() -> None:
    (record,) = records(_run("node", "--config", "/dev/stdin", stdin="log-format = 'json'").err)
    assert "--name" in record["msg"]


@pytest.mark.slow
def test_other_commands_ignore_the_variable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(VARIABLE, "json")
    with Quorum(tmp_path, 1) as quorum:
        assert quorum.nodes[0].name in _run("status", "--endpoints", quorum.endpoints[0]).out
    assert is_one_sentence(_run("status", "--nope").err)


@pytest.mark.slow
def test_node_logs_grants_and_lost_peers_with_fields(tmp_path: Path) -> None:
    with Quorum(tmp_path, 3, options=(*JSON, "--log-level", "debug")) as quorum:
        first, _, last = quorum.nodes
        with blocking.connect(first.endpoint) as client:
            assert client.acquire("json/node", "alice", duration="60s").release()
        before = len(first.log.read_text())
        last.kill()
        until("the lost peer", lambda: f'"peer":"{last.name}"' in first.log.read_text()[before:])
    log = [one for node in quorum.nodes for one in records(node.log.read_text())]
    granted, released = having(log, node=first.name, lease="json/node", term=1, holder="alice")
    assert granted["ballot"] in granted["msg"]
    assert "released" in released["msg"]


def test_sidecar_logs_its_term_with_fields(start: Start, endpoints: str) -> None:
    lease = ("--namespace", "json", "--lease", "sidecar", "--identity", 'zoë "z"', "--step-down-grace", "0")
    lease += ("--duration", LONG_LEASE, "--max-remaining", "0.5")
    sidecar = start("sidecar", *lease, "--endpoints", endpoints, "--listen", "127.0.0.1:0", "--log-level", "debug")
    assert sidecar.stop() == 0
    log = records(sidecar.output)
    assert having(log, level="info", lease="json/sidecar", term=1, holder='zoë "z"')
    assert having(log, logger="leaderlease.session")[0]["peer"] in endpoints.split(",")


def test_run_logs_json_and_leaves_the_output_of_its_command_untouched(endpoints: str) -> None:
    script = "echo token=out; echo token=err >&2; exit 3"
    lease = ("--lease", "json/run", "--duration", LONG_LEASE, "--identity", "bob")
    ran = _run("run", *JSON, "--endpoints", endpoints, *lease, "sh", "-c", script)
    assert (ran.code, ran.out) == (3, "token=out\n")
    assert "token=err\n" in ran.err
    assert having(records(ran.err.replace("token=err\n", "")), level="info", lease="json/run", term=1, holder="bob")


@pytest.mark.slow
def test_last_error_of_run_names_the_other_holder(endpoints: str) -> None:
    with Candidate(endpoints, "json/taken", "alice") as alice:
        alice.wait()
        ran = _run("run", *JSON, "--endpoints", endpoints, "--lease", "json/taken", "--wait", "0", "true")
    assert ran.code == 75
    assert having(records(ran.err), level="error", lease="json/taken", term=1, holder="alice")


@pytest.mark.slow
def test_long_record_of_run_fits_one_pipe_write(endpoints: str) -> None:
    ran = _run("run", *JSON, "--endpoints", endpoints, "--lease", "json/long", "x" * 9_000)
    assert having(records(ran.err), level="error", lease="json/long")
    assert len(ran.err) <= select.PIPE_BUF


@pytest.mark.slow
def test_watchdog_logs_json_after_the_wrapper_is_killed(start: Start, tmp_path: Path) -> None:
    began = tmp_path / "began"
    with Quorum(tmp_path / "quorum", 1) as quorum:
        lease = ("--lease", "json/dead", "--duration", "60s", "--endpoints", quorum.endpoints[0])
        wrapper = start("run", *lease, "--release-on-death", "sh", "-c", f"touch {began}; sleep 60")
        until("the command", began.exists)
        quorum.nodes[0].kill()
        wrapper.kill()
        until("the failed release", lambda: "--release-on-death" in wrapper.output)
    assert having(records(wrapper.output), level="warning", logger="leaderlease.run", lease="json/dead")
