"""The process between a test and its node. It outlives a killed test just long enough to remove the node and its files.

It prints one ``Started`` or ``Failed``, and ends when its input is readable or its parent is gone. Both are needed,
because a child that the test has forked keeps the input open.

Rejected: the test starts the node itself. Nothing would remove the directory after a kill, and the node would die with
the thread that has started it.
"""

import os
import select
import signal
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.conventions.sets import AutoSets
from leaderlease.errors import LeaderLeaseError
from leaderlease.local.quorum import LocalQuorum
from leaderlease.node.storage.ownership import PROOF_MAX_S

PARENT_POLL_S: Final = 0.2
OPTIONS: Final = (f"--disk-timeout={PROOF_MAX_S:g}s",)
FREEZE_MAX_S: Final = PROOF_MAX_S - 10
"""The longest freeze that the node survives. It exits if it has not written for its disk timeout."""


class Started(msgspec.Struct, tag=True):
    """The node is ready. Its process ID stays valid until the keeper ends."""

    endpoint: str
    process: int
    directory: str


class Failed(msgspec.Struct, tag=True):
    """The node has not started."""

    reason: str


def main() -> None:
    """Run a quorum of one node in a temporary directory."""
    parent = os.getppid()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        with tempfile.TemporaryDirectory(prefix="leaderlease-test-") as directory:
            _keep(LocalQuorum(Path(directory), 1, auto_sets=AutoSets.ALL, options=OPTIONS), parent)
    except (LeaderLeaseError, OSError) as error:
        _report(Failed(str(error)))


def _keep(quorum: LocalQuorum, parent: int) -> None:
    (node,) = quorum.nodes
    try:
        quorum.start()
        assert node.process is not None
        _report(Started(endpoint=node.endpoint, process=node.process.pid, directory=str(quorum.data)))
        while os.getppid() == parent and not select.select([sys.stdin], [], [], PARENT_POLL_S)[0]:
            pass
    finally:
        quorum.kill(node)  # Its data is thrown away, so it needs no clean stop.


def _report(message: Started | Failed) -> None:
    with suppress(BrokenPipeError):
        os.write(sys.stdout.fileno(), msgspec.json.encode(message) + b"\n")


if __name__ == "__main__":
    main()
