"""Tests that the documented command increases terms after a recovery, and that large terms are displayed exactly."""

import json
import shlex
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.cli import main
from support.manual import blocks
from support.processes import Quorum
from support.stored import until_stored

START = 1 << 40
OLD_TERM = START + 5_000_000_001


def test_documented_command_raises_the_next_term_above_a_given_number(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    options = ("--era", "1", "--longest-grant", "0")
    with Quorum(tmp_path, 1, options=options) as quorum, blocking.connect(quorum.endpoints) as client:

        def run(command: str, code: int = 0) -> str:
            assert main([*shlex.split(command)[1:], "--endpoints", quorum.endpoints[0]]) == code
            return "".join(capsys.readouterr())

        command = blocks("fencing.md", "sh", "--above")[0]
        with client.acquire("shop/kept", "alice", duration="30s") as kept:
            assert "begin era 3" in run(command.replace("4711", str(2 * START + 1)), code=2)
            assert client.quorum.members().epoch == 1
            assert f"above {OLD_TERM}" in run(command.replace("4711", str(OLD_TERM)))
            assert kept.term == START + 1
            assert client.verify("shop/kept", kept.term)
        with client.acquire("shop/post", "bob", duration="30s") as post:
            assert post.term == OLD_TERM + 1
            assert str(post.term) in run("leaderlease get").split()
            assert json.loads(run("leaderlease get shop/post -o json"))["term"] == post.term
            run(f"leaderlease verify shop/post {post.term}")
            until_stored(quorum.nodes, "shop/post", post.term)  # The metrics show the exact term, too.
        assert client.status().era == 1
