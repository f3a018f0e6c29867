"""The example for handling a lost lease, run exactly as it appears in docs/sidecar-reference.md."""

import os
import signal
import subprocess
import sys

from support.durations import SHORT_LEASE
from support.manual import block
from support.sidecars import Sidecar, Sidecars
from support.waiting import until


def says(sidecar: Sidecar) -> str:
    environment = {**os.environ, "LEADERLEASE_FILE": str(sidecar.file)}
    command = [sys.executable, "-S", "-c", block("sidecar-reference.md", "python", "may_act")]
    return subprocess.run(command, env=environment, check=True, capture_output=True, text=True).stdout.strip()


def test_documented_python_example_acts_only_while_the_sidecar_is_the_leader(sidecars: Sidecars) -> None:
    leader = sidecars.start("pod-a", "loss", "--step-down-grace", "60")
    leader.until_file(is_leader=True)
    assert says(leader) == "act"
    assert leader.ask("POST", "/v1/leases/loss/step-down").status == 202
    leader.until_file(is_leader=False)
    assert says(leader) == "stand by"
    assert leader.release("loss").status == 200
    leader.stop()
    assert says(leader) == "stand by"


def test_documented_python_example_has_stopped_when_a_frozen_sidecar_is_replaced(sidecars: Sidecars) -> None:
    leader = sidecars.start("pod-a", "frozen", "--duration", SHORT_LEASE)
    until("it acts", lambda: says(leader) == "act")
    leader.signal(signal.SIGSTOP)
    sidecars.start("pod-b", "frozen").until_leader()
    assert says(leader) == "stand by"
