"""``leaderlease ui``: its address, its errors, and how it stops."""

import signal
import socket
from pathlib import Path

import pytest

from leaderlease.cli import main
from support.commands import Ran
from support.program import free_ports
from support.refusals import refused
from support.tables import first_in_ci
from support.ui import Tab, Ui


def listen_at(address: str, capsys: pytest.CaptureFixture[str]) -> Ran:
    return Ran(main(["ui", "--listen", address]), *capsys.readouterr())


@pytest.mark.parametrize("address", ["0.0.0.0:8080", ":8080", "*:8080", "[::]:8080", "192.0.2.1:8080", "laptop:8080"])
def test_address_beyond_loopback_is_refused_with_the_alternative(
    address: str, capsys: pytest.CaptureFixture[str]
) -> None:
    refused(listen_at(address, capsys), 2, ("--listen", address, "loopback", "ssh -L"))


@pytest.mark.parametrize("address", ["8080", "127.0.0.1", "127.0.0.1:65536"])
def test_malformed_address_is_refused(address: str, capsys: pytest.CaptureFixture[str]) -> None:
    refused(listen_at(address, capsys), 2, ("--listen", address, "host:port"))


def test_port_in_use_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        refused(listen_at(f"localhost:{port}", capsys), 2, ("--listen", f"127.0.0.1:{port}", "in use", "127.0.0.1:0"))


def test_unusable_tls_file_is_refused_at_the_start(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "ca.crt").write_text("not a certificate")
    options = ["--listen", "127.0.0.1:0", "--endpoints", f"127.0.0.1:{free_ports(1)[0]}"]
    refused(Ran(main(["ui", *options, "--tls-ca", str(tmp_path / "ca.crt")]), *capsys.readouterr()), 2, "ca.crt")


@pytest.mark.parametrize("number", first_in_ci([signal.SIGINT, signal.SIGTERM]))
def test_signal_ends_the_command_while_a_tab_is_open(number: int, tmp_path: Path) -> None:
    with Ui(tmp_path, [f"127.0.0.1:{free_ports(1)[0]}"]) as ui:
        Tab(ui).poll()
        ui.signal(number)
        assert ui.exit_code() == 0
        assert ui.output.count("\n") == 1
