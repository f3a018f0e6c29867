"""Processes that start quorums at the same time do not choose the same ports."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from leaderlease.local.ports import BLOCK_PORTS, free_ports

CHOOSE = """
import os, pathlib, sys
os.getpid = lambda: 1  # as if both processes had come to the same place in the range
from leaderlease.local.quorum import LocalQuorum
nodes = LocalQuorum(pathlib.Path(sys.argv[1])).nodes
print(*(port for node in nodes for port in (node.client_port, node.peer_port, node.http_port)), flush=True)
sys.stdin.read()
"""


@pytest.mark.slow
def test_reserved_but_unbound_ports_are_not_chosen_by_another_process(tmp_path: Path) -> None:
    chosen = []
    with ExitStack() as stack:
        for _ in range(2):
            command = [sys.executable, "-c", CHOOSE, tmp_path]
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            chosen += process.stdout.readline().split()
    assert len(set(chosen)) == 18


def test_ports_stay_unique_after_first_port_block_is_exhausted() -> None:
    firsts = [free_ports() for _ in range(BLOCK_PORTS)]
    assert len({first + offset for first in firsts for offset in range(3)}) == 3 * BLOCK_PORTS
