"""The commands that messages recommend can be pasted into a shell, whatever the names of the nodes."""

import shlex
import sys
import uuid
from pathlib import Path

from support.commands import Cli
from support.program import Program, free_ports
from support.refusals import refused
from support.waiting import until

NAME = "rack 2;b"


def test_name_of_a_node_is_one_word(cli: Cli, tmp_path: Path) -> None:
    client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    words = ["node", f"--data={tmp_path / 'data'}", f"--listen-client={client}", f"--listen-peer={peer}"]
    words += ["--listen-http=", f"--cluster={uuid.uuid4()}", "--bootstrap"]
    config = tmp_path / "node.toml"
    config.write_text(f'[peers]\n"{NAME}" = "{peer}"\n')
    advice = f"--name {shlex.quote(NAME)}"

    node = Program(NAME, tmp_path / "log")
    node.launch([sys.executable, "-m", "leaderlease", *words, f"--name={NAME}", f"--config={config}"])
    try:
        until("the node serves", lambda: cli("status", "--endpoints", client).code == 0)
        refused(cli("quorum", "replace", NAME, "--endpoints", client), 2, advice)
    finally:
        node.stop()

    config.write_text(f'[peers]\nother = "{peer}"\n')
    node.launch([sys.executable, "-m", "leaderlease", *words, "--name=other", f"--config={config}"])
    assert node.exit_code() != 0
    assert advice in node.output
