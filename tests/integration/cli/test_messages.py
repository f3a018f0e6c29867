"""The messages that tests quote (``support/messages.py``) match those in the source code."""

import ast
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import messages
from support.commands import Cli
from support.refusals import names

SOURCE = Path(__file__).parents[3] / "operator" / "leaderlease"
PHRASES = {name: text for name, text in vars(messages).items() if name.isupper() and isinstance(text, str)}


def _texts() -> Iterator[str]:
    """Yield every string literal in the package, with f-string fields replaced by ``{}``."""
    for path in SOURCE.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.JoinedStr):
                yield "".join(str(part.value) if isinstance(part, ast.Constant) else "{}" for part in node.values)
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                yield node.value


def test_every_message_quoted_by_tests_exists_in_source() -> None:
    """A test that asserts the absence of a message would always pass if that message were reworded."""
    texts = list(_texts())
    missing = [name for name, phrase in PHRASES.items() if not any(phrase in text for text in texts)]
    assert not missing, f"reworded? Write the new words into support/messages.py: {', '.join(missing)}"


@pytest.fixture
def endpoint(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A bound port that refuses connections, set as the default endpoint for commands."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{bound.getsockname()[1]}"
        monkeypatch.setenv("LEADERLEASE_ENDPOINTS", address)
        yield address


@pytest.mark.parametrize("command", messages.OF_COMMANDS)
def test_command_prints_exact_error_message(command: str, cli: Cli, endpoint: str) -> None:
    ran = cli(*command.split())
    assert ran.code != 0
    assert ran.err == f"leaderlease: {messages.OF_COMMANDS[command].format(endpoint=endpoint)}\n"


@pytest.mark.parametrize("command", ["status", "why shop/a", "quorum members"])
def test_command_that_finds_no_local_node_says_how_to_get_one(command: str, cli: Cli, endpoint: str) -> None:
    ran = cli(*command.split())
    assert ran.code == 69
    names(ran.out + ran.err, endpoint, "leaderlease dev", "--endpoints")
