"""`leaderlease run` shares the client connection options, and validates all options before it starts a process."""

import subprocess
import sys
from pathlib import Path

import pytest

from leaderlease.cli import main
from leaderlease.cli.get import get
from leaderlease.cli.run import run
from leaderlease.run import watchdog
from support.commands import Ran
from support.refusals import refused

CONNECTION = {"endpoints", "tls_ca", "tls_cert", "tls_key", "token_file"}


def test_run_and_get_commands_have_the_same_connection_options() -> None:
    theirs, ours = ({o.name: o.to_info_dict() for o in command.params} for command in (get, run))
    assert {name: ours[name] for name in CONNECTION} == {name: theirs[name] for name in CONNECTION}


@pytest.mark.parametrize(
    ("options", "what"),
    [
        (["--tls-cert", "a.pem"], "--tls-ca"),
        (["--token-file", "/nonexistent"], ("--token-file", "/nonexistent")),
        (["--token-file", "{empty}"], "empty"),
        (["--priority", "1000001"], "1000001"),
        (["--lease", "shop"], ("'shop'", "namespace/name")),
        (["--wait", "soon"], ("--wait", "'soon'", "1m30s")),
        (["--wait", "-1"], ("--wait", "'-1'")),
        (["--wait", "nan"], ("--wait", "'nan'")),
        (["--duration", "2h"], ("--duration", "'2h'", "from 100ms to 1h")),
    ],
)
def test_invalid_option_exits_2_before_watchdog_is_forked(
    options: list[str],
    what: str | tuple[str, ...],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    empty = tmp_path / "empty"
    empty.touch()
    monkeypatch.setattr(watchdog, "fork_watchdog", lambda *_: pytest.fail("the watchdog was forked"))
    asked = [option.format(empty=empty) for option in options]
    monkeypatch.setenv("LEADERLEASE_LEASE", "a/b")
    code = main(["run", *asked, "--", "true"])
    refused(Ran(code, *capsys.readouterr()), 2, what)


def test_large_modules_are_not_imported_before_watchdog_is_forked() -> None:
    """The forked watchdog would keep every imported module in memory for as long as the command runs."""
    program = "import sys, leaderlease.cli.run, leaderlease.run.watchdog; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert "leaderlease.run.watchdog" in loaded
    assert not {"asyncio", "msgspec", "ssl", "leaderlease.paxos"} & set(loaded)
