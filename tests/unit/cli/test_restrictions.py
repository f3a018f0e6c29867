"""Empty or wrongly split option values never loosen a restriction or admit an unintended identity."""

from pathlib import Path

import pytest

from leaderlease.cli import node as node_module
from leaderlease.cli import operator as operator_module
from leaderlease.controller.kube.settings import Settings
from leaderlease.node.config import NodeConfig
from support.commands import Cli
from support.refusals import refused

NOTHING = ["", " ", "\t\n", "\u00a0", ",", " , ;", "[]", "[ ]", '[""]', '[" "]']
"""List values that contain no items. Scripts produce such values from unset variables."""


@pytest.fixture
def operators(monkeypatch: pytest.MonkeyPatch) -> list[Settings]:
    """Collect the operator settings instead of starting operators."""
    found: list[Settings] = []

    async def serve(settings: Settings, webhook: object) -> None:
        found.append(settings)

    monkeypatch.setattr(operator_module, "_serve", serve)
    return found


def test_certificate_subject_with_line_break_is_rejected(cli: Cli) -> None:
    """Splitting the subject would admit its second line as a separate identity."""
    refused(
        cli("declare", "limits/b", "--endpoints", "node:7400", "--identity", "CN=billing,\nO=shop"), 2, "--identity"
    )


@pytest.mark.parametrize("others", [(), ("--watch-namespace", "shop")])
@pytest.mark.parametrize("text", NOTHING)
def test_empty_watch_namespace_option_is_rejected(
    cli: Cli, operators: list[Settings], text: str, others: tuple[str, ...]
) -> None:
    refused(cli("operator", *others, "--watch-namespace", text), 2, ("--watch-namespace", repr(text)))
    assert not operators


@pytest.mark.parametrize("text", NOTHING[1:])
def test_namespace_environment_variable_is_rejected_if_it_contains_only_separators(
    cli: Cli, operators: list[Settings], monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    monkeypatch.setenv("LEADERLEASE_WATCH_NAMESPACE", text)
    refused(cli("operator"), 2, "LEADERLEASE_WATCH_NAMESPACE")
    assert not operators


@pytest.mark.parametrize(
    ("text", "namespaces"),
    [("a b", ("a", "b")), ("a , b,", ("a", "b")), ('["a", "b"]', ("a", "b")), ('[ "a" ]', ("a",)), ("", ())],
)
def test_namespace_environment_variable_accepts_several_list_formats(
    cli: Cli, operators: list[Settings], monkeypatch: pytest.MonkeyPatch, text: str, namespaces: tuple[str, ...]
) -> None:
    """An empty environment variable is treated as unset."""
    monkeypatch.setenv("LEADERLEASE_WATCH_NAMESPACE", text)
    assert cli("operator").code == 0
    assert operators[0].watch_namespaces == namespaces


@pytest.mark.parametrize(
    ("line", "variable", "setting"),
    [
        ("tls-client-auth = ''", None, "tls-client-auth"),
        ("tls-client-auth = ' '", None, "tls-client-auth"),
        ("tls-client-auth = true", "LEADERLEASE_TLS_CLIENT_AUTH", "tls-client-auth"),
        ("auth = ''", None, "auth"),
        ("auth = 'tokens'", "LEADERLEASE_AUTH", "auth"),
    ],
)
def test_node_refuses_to_start_if_an_authentication_setting_is_blank(
    cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: str, variable: str | None, setting: str
) -> None:
    started: list[NodeConfig] = []
    monkeypatch.setattr(node_module, "run_node", started.append)
    file = tmp_path / "node.toml"
    file.write_text(f"name = 'a'\ndata = 'd'\npeers = 'a=127.0.0.1:1'\n{line}\n")
    if variable is not None:
        monkeypatch.setenv(variable, " ")
    refused(cli("node", "--config", file), 2, setting)
    assert not started
