"""The recorded node disks of each release, and their expected contents."""

import contextlib
import json
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from compat.promises import FROZEN
from compat.shell import is_listening
from leaderlease import blocking
from support.releases import Release, extract
from support.waiting import until

PORTS_0_1_0 = (32_500, 32_510, 32_520)
PORTS = (32_530, 32_533, 32_536)
"""The client ports of the nodes recorded for release 0.1.1 and later. Each node also uses the next two ports."""
MOMENTS = {"plain": (), "compacted": (), "era": ("--era", "1")}
"""Maps the name of each disk snapshot to the flags that the nodes were running with when it was taken."""
TURN_S = 240.0
"""How long to wait for the ports while another test run on this machine uses them."""


def unpack_disks(release: Release, folder: Path) -> None:
    """Unpack the stored disks of a release."""
    extract((FROZEN / release.name / "disk.tar.xz").read_bytes(), folder)


def stored(release: Release) -> dict[str, Any]:
    """Return the expected contents of a release's disks."""
    return json.loads((FROZEN / release.name / "disk.json").read_text())


@contextlib.contextmanager
def reserved(client_ports: Sequence[int]) -> Iterator[None]:
    """Reserve the fixed ports that recorded nodes use. Their disks store member addresses, so other ports would fail.

    The lock is an abstract Unix socket. Like the ports, it is shared by all checkouts and is released when the process
    exits.
    """
    with socket.socket(socket.AF_UNIX) as lock:

        def is_locked() -> bool:
            try:
                lock.bind(f"\0leaderlease-compat-{client_ports[0]}")
            except OSError:
                return False
            return True

        ports = [first + offset for first in client_ports for offset in range(3)]
        until("no other test uses the stored nodes' ports", is_locked, TURN_S)
        until(f"ports {ports} are free", lambda: not any(map(is_listening, ports)))
        yield


def terms_of(inspected: dict[str, Any]) -> dict[str, int]:
    """Return the term of each register that ``node inspect`` lists."""
    return {f"{register['kind']} {register['name']}": register["term"] for register in inspected["registers"]}


def membership(client: blocking.Client) -> dict[str, Any]:
    """Return the identity and membership that a quorum must persist."""
    members = client.quorum.members()
    return {
        "cluster": members.cluster,
        "era": client.status().era,
        "epoch": members.epoch,
        "floor": members.floor,
        "members": {node.uuid: node.name for node in members.nodes},
    }
