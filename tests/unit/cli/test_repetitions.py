"""Options that take one value, and are given more than once."""

import click
import pytest

from leaderlease.cli import root
from leaderlease.cli.log_format import check_repetitions
from leaderlease.errors import ConfigError
from support.commands import Cli
from support.refusals import names, refused


def check(line: str) -> str:
    name, *words = line.split()
    command = root.get_command(click.Context(root), name)
    assert command is not None
    return check_repetitions(command, words)


def test_run_refuses_two_leases(cli: Cli) -> None:
    refused(cli("run", "--lease", "shop/a", "--lease=shop/b", "--", "true"), 2, ("--lease", "shop/a", "shop/b"))


@pytest.mark.parametrize(
    "line",
    [
        "inject --lease a --lease b",
        "transfer --to a shop/a --to b",
        "get --prefix a --prefix b --prefix a",
        "node --peers a=secret:1 --peers b=secret:2",
        "sidecar --health exec:secret --health tcp://a:1",
        "sidecar --drain health --drain none",
    ],
)
def test_value_that_would_be_dropped_is_refused(line: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        check(line)
    names(str(refusal.value), line.split()[1])
    assert "secret" not in str(refusal.value)


@pytest.mark.parametrize(
    "line",
    [
        "run --lease shop/a --lease=shop/a -- true",
        "run --lease shop/a -- leaderlease run --lease shop/b -- true",
        "run --lease shop/a leaderlease run --lease shop/b true",
        "run --identity a --identity b --tls-ca a --tls-ca b -- true",
        "sidecar --lease a --lease b",
        "node --log-level info --log-level debug",
    ],
)
def test_same_value_an_override_and_a_repeatable_option_pass(line: str) -> None:
    assert check(line) == ""
