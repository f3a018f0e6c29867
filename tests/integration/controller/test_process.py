"""The operator's process before it has reached an API server."""

import signal
import sys
from pathlib import Path

import pytest

from integration.controller.kube.test_connection import kubeconfig
from support.program import Program, free_ports
from support.waiting import until


@pytest.mark.slow
@pytest.mark.parametrize("signals", [[signal.SIGTERM], [signal.SIGINT, signal.SIGTERM]], ids=["one", "two"])
def test_operator_exits_cleanly_on_signal_before_reaching_api_server(
    tmp_path: Path, signals: list[signal.Signals]
) -> None:
    (closed,) = free_ports(1)
    path = kubeconfig(tmp_path / "kubeconfig", {"server": f"https://127.0.0.1:{closed}"})
    operator = Program("operator", tmp_path / "operator.log")
    operator.launch([sys.executable, "-m", "leaderlease", "operator", "--kubeconfig", path, "--listen-http", ""])
    try:
        until("a list has failed", lambda: "could not list the objects" in operator.output)
        for number in signals:
            operator.signal(number)
        assert operator.exit_code() == 0, operator.output
    finally:
        operator.kill()
    assert "Traceback" not in operator.output
    assert operator.tail(1).endswith("stopped")
