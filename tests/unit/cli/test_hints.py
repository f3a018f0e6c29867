"""Errors name the command or flag that replaces a habit from another tool, and long help texts have sections."""

import re

import click
import pytest

from leaderlease.base.net.reasons import REFUSED
from leaderlease.cli import COMMANDS, hints, main, root
from leaderlease.cli.plugin import commands as plugin
from support.commands import Cli
from support.refusals import names, refused


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("lock shop/a true", "leaderlease run --lease"),
        ("elect shop/a", "leaderlease run --lease"),
        ("list", "leaderlease get"),
        ("watch shop/a", "leaderlease get --watch"),
        ("describe shop/a", "leaderlease why"),
        ("member list", "leaderlease quorum members"),
        ("run --ttl 5 --lease shop/a -- true", "--duration"),
        ("declare shop/a --ttl=5", "--duration"),
        ("run --timeout 5 --lease shop/a -- true", "--wait"),
        ("run shop/a -- true", "run --lease NS/NAME -- CMD"),
        ("sidecar shop/a", "--lease NS/NAME"),
        ("--endpoints a:7400 get", "leaderlease COMMAND --endpoints"),
        ("--endpoints=a:7400 lock shop/a", "leaderlease COMMAND --endpoints"),
        ("quorum --endpoints a:7400 members", "leaderlease quorum COMMAND --endpoints"),
        ("--cacert ca.crt get", "--tls-ca"),
        ("get -n shop", "NS/NAME"),
        ("status -w table", "--output"),
        ("sidecar -n shop", "--namespace"),
        ("node --data-dir a", "--data"),
    ],
)
def test_habit_from_another_tool_is_refused_with_a_hint(cli: Cli, typed: str, hint: str) -> None:
    ran = cli(*typed.split())
    refused(ran, 2, hint)
    assert "Did you mean" not in ran.err


def test_hint_names_no_flag_that_the_command_lacks(cli: Cli) -> None:
    assert "--duration" not in cli("get", "--ttl", "5").err


def test_plugin_hints_only_at_its_own_commands(capsys: pytest.CaptureFixture[str]) -> None:
    for word in ("describe", "lock"):
        assert main([word], group=plugin.root, program=plugin.PROGRAM) == 2
    assert re.findall(r"`(.*?)`", capsys.readouterr().err) == ["kubectl leaderlease why NS/NAME"]


def test_every_hint_leads_to_an_existing_command_or_flag() -> None:
    ctx = click.Context(root)
    flags = {flag for name in COMMANDS for one in root.get_command(ctx, name).params for flag in one.opts}
    assert {ours for _, ours, _ in hints.HABITS} <= {*COMMANDS, *flags}


@pytest.mark.parametrize(
    ("reasons", "variable", "is_advised"),
    [
        ({"127.0.0.1:7400": REFUSED, "[::1]:7400": REFUSED}, "", True),
        ({"127.0.0.1:7400": REFUSED}, "KUBERNETES_SERVICE_HOST", False),
        ({"127.0.0.1:7400": REFUSED}, "LEADERLEASE_POD_DIR", False),
        ({"node-0:7400": REFUSED}, "", False),
        ({"127.0.0.1:7400": REFUSED, "127.0.0.1:7410": "timed out"}, "", False),
        ({}, "", False),
    ],
)
def test_local_quorum_is_advised_only_if_nothing_listens_on_a_machine_that_is_not_a_pod(
    monkeypatch: pytest.MonkeyPatch, reasons: dict[str, str], variable: str, is_advised: bool
) -> None:
    if variable:
        monkeypatch.setenv(variable, "set")
    assert ("leaderlease dev" in hints.for_failures(reasons)) == is_advised


@pytest.mark.parametrize("name", ["run", "sidecar", "lease-endpoint", "node"])
def test_long_help_shows_one_example_and_every_option_once_in_a_section(cli: Cli, name: str) -> None:
    shown = cli(name, "--help").out
    command = root.get_command(click.Context(root), name)
    flags = [one.opts[0] for one in command.params if isinstance(one, click.Option) and not one.hidden]
    # click remembers the spelling of --help from the first call, which another test may have made without the root.
    assert sorted(re.findall(r"^  (?:-q, )?(?!--help)(--[\w-]+)", shown, re.MULTILINE)) == sorted(flags)
    assert shown.count(f"\n  leaderlease {name} --") == 1
    names(shown, *(f"\n{title}:\n" for title in command.sections), *getattr(command, "commands", ()))
