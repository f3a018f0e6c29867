"""Tests for monotonic clocks that reset on reboot."""

import os
import shutil
import subprocess
import time

import pytest

from support.checkers.history import Kind
from support.prerequisites import require
from support.processes import EXPIRES, Quorum


def shifted(shift_s: int) -> tuple[str, ...]:
    """Return a command prefix that shifts the monotonic clocks by ``shift_s`` seconds."""
    return ("unshare", "--time", "--fork", "--kill-child", "--boottime", str(shift_s), "--monotonic", str(shift_s))


@pytest.mark.parametrize("is_later", [True, pytest.param(False, marks=pytest.mark.slow)], ids=["later", "earlier"])
def test_leases_stay_safe_when_nodes_restart_with_shifted_monotonic_clocks(own_quorum: Quorum, is_later: bool) -> None:
    """A reboot resets the monotonic clocks, so every timer must restart with its full duration (R5)."""
    require(os.geteuid() == 0, "not root")
    require(shutil.which("unshare"), "no unshare")
    probe = subprocess.run([*shifted(1), "true"], capture_output=True)
    require(probe.returncode == 0, "time namespaces are not allowed")
    own_quorum.start()
    lock = own_quorum.hold("clock/lock", "--duration", "never", at=1)
    kept = lock.wait(Kind.BELIEVE)
    alice = own_quorum.hold("clock/boot", *EXPIRES)
    first = alice.wait(Kind.BELIEVE)
    for node in own_quorum.nodes:
        node.kill()
    alice.kill()
    for i, node in enumerate(own_quorum.nodes):
        node.wrapper = shifted((i + 1) * 10**8 if is_later else 100 * i - int(time.monotonic()) + 1)
    own_quorum.start()
    second = own_quorum.hold("clock/boot", at=1).wait(Kind.BELIEVE)
    assert second.term == first.term + 1
    assert own_quorum.verify("clock/lock", kept.term)
