"""SIGHUP makes a service reload its certificates instead of exiting."""

import signal
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trustme

from support.pipes import Pipe
from support.program import free_ports
from support.waiting import PATIENCE_S

NEVER_POLLS = """
import sys
from leaderlease.base.net import tls_reload
from leaderlease.__main__ import main
tls_reload.PERIOD_S = 3600
sys.exit(main())
"""
HANGS_UP = """
import signal, sys
from leaderlease.cli import main
main([sys.argv[1], "--help"])
signal.raise_signal(signal.SIGHUP)
"""


@pytest.mark.slow
@pytest.mark.parametrize(("command", "code"), [("operator", 0), ("get", -signal.SIGHUP)])
def test_sighup_terminates_the_get_command_but_not_the_operator(
    python: Callable[..., Any], command: str, code: int
) -> None:
    assert python("-c", HANGS_UP, command).wait(PATIENCE_S) == code


def test_node_and_sidecar_reload_certificates_on_sighup(
    python: Callable[..., Any], pipe: Pipe, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LEADERLEASE_BOOTSTRAP_LISTEN", "0")
    authority, (client, peer) = trustme.CA(), free_ports(2)
    authority.cert_pem.write_to_path(tmp_path / "ca")

    def issue() -> None:
        issued = authority.issue_cert("localhost", "a")
        issued.cert_chain_pems[0].write_to_path(tmp_path / "cert")
        issued.private_key_pem.write_to_path(tmp_path / "key")

    issue()
    tls = [f"--tls-{name}={tmp_path / name}" for name in ("ca", "cert", "key")]
    node = ["node", "--name=a", f"--data={tmp_path / 'a'}", f"--peers=a=localhost:{peer}", f"--cluster={uuid.uuid4()}"]
    node += [f"--listen-client=127.0.0.1:{client}", f"--listen-peer=127.0.0.1:{peer}", "--listen-http="]
    sidecar = ["sidecar", "--lease=a", "--duration=10m", f"--endpoints=localhost:{client}", "--listen=127.0.0.1:0"]
    commands = {" I a ": [*node, "--bootstrap", "--auto-declare"], " I ": [*sidecar, "--app-port=none"]}
    started = {mark: python("-c", NEVER_POLLS, *words, *tls, stderr=pipe.inlet) for mark, words in commands.items()}
    pipe.until("elected, term 1")
    issue()
    for mark, process in started.items():
        process.send_signal(signal.SIGHUP)
        pipe.until(f"{mark}leaderlease.tls: new connections use the renewed")
        assert process.poll() is None
