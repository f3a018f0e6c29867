"""What ``status``, the page and a node's log say about certificates that expire or were refused."""

import datetime
import json
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
import trustme

from leaderlease.base.net import tls, tls_reload
from leaderlease.base.net.tls_expiry import ends_of, expiry_warnings
from leaderlease.node.config import NodeConfig
from leaderlease.node.connections.listeners import Listeners
from support.certificates import issue_files, write
from support.commands import Cli
from support.processes import Quorum
from support.refusals import names, refused
from support.ui import Tab, Ui
from support.waiting import until

DAY_S = 86_400
AUTHORITY = trustme.CA()


def lasting(days: float, folder: Path) -> tuple[Path, Path, Path]:
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)
    return issue_files(AUTHORITY, folder, not_after=end)


def flags(files: tuple[Path, Path, Path]) -> tuple[str, ...]:
    cert, key, ca = map(str, files)
    return "--tls-cert", cert, "--tls-key", key, "--tls-ca", ca


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path, Path]:
    return lasting(13, tmp_path_factory.mktemp("server"))


@pytest.fixture(scope="module")
def endpoint(served: tuple[Path, Path, Path], tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Quorum(tmp_path_factory.mktemp("node"), 1, options=(*flags(served), "--tls-client-auth")) as quorum:
        yield quorum.endpoints[0]
        assert quorum.nodes[0].tail(1_000).count(f"{served[0]} expires at") == 1


def test_status_and_page_warn_of_the_certificates_of_node_and_client(
    cli: Cli, endpoint: str, served: tuple[Path, Path, Path], tmp_path: Path
) -> None:
    own = lasting(2, tmp_path / "client")
    ran = cli("status", "-o", "json", "--endpoints", endpoint, *flags(own))
    of_node, of_client = warnings = json.loads(ran.out)["quorum"]["warnings"]
    assert ran.code == 0
    names(of_node, "node-0", f"{served[0]} expires at")
    names(of_client, "this client", f"{own[0]} expires at")
    with Ui(tmp_path, [endpoint], *flags(own)) as ui:
        tab = Tab(ui)
        tab.until("live", lambda: tab.state["health"]["warnings"] == warnings)


@pytest.mark.parametrize("command", ["status", "get"])
def test_command_says_that_its_own_certificate_has_expired(
    cli: Cli, endpoint: str, tmp_path: Path, command: str
) -> None:
    own = lasting(-1, tmp_path)
    refused(cli(command, "--endpoints", endpoint, *flags(own)), 69, (str(own[0]), "expired at"))


@pytest.mark.slow
def test_status_says_that_the_certificate_of_the_node_has_expired(cli: Cli, tmp_path: Path) -> None:
    with Quorum(tmp_path, 1, options=flags(lasting(-1, tmp_path / "server"))) as quorum:
        ran = cli("status", "--endpoints", quorum.endpoints[0], *flags(lasting(90, tmp_path / "client")))
        refused(ran, 69, "certificate has expired")
        assert "expired at" in quorum.nodes[0].tail(100)


@pytest.mark.slow
def test_status_names_a_refused_file_until_it_is_repaired(cli: Cli, tmp_path: Path) -> None:
    files = lasting(90, tmp_path / "server")
    own = flags(lasting(90, tmp_path / "client"))
    with Quorum(tmp_path, 1, options=flags(files)) as quorum:

        def warnings() -> list[str]:
            ran = cli("status", "-o", "json", "--endpoints", quorum.endpoints[0], *own)
            return json.loads(ran.out)["quorum"]["warnings"]

        assert warnings() == []
        key = files[1].read_bytes()
        write(files[1], b"half written")
        (warning,) = until("the key is refused", warnings)
        names(warning, "node-0", str(files[1]), tls_reload.REFUSED)
        write(files[1], key)
        until("the warning ends", lambda: not warnings())


async def test_running_node_logs_once_when_the_last_14_days_begin_and_once_at_the_expiry(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    cert, key, ca = lasting(90, tmp_path)
    peers = (("a", "127.0.0.1:7401"),)
    listeners = Listeners(NodeConfig(name="a", data=tmp_path, peers=peers, tls_cert=cert, tls_key=key, tls_ca=ca))
    began_s = time.time()
    counts = []
    for day in (0, 75.9, 76.1, 80, 89.9, 90.1, 91):
        monkeypatch.setattr(tls_reload, "time", SimpleNamespace(time=lambda day=day: began_s + day * DAY_S))
        await listeners._check_certificates(listeners.certificates)
        counts.append(len(caplog.messages))
    listeners.close()
    assert counts == [0, 0, 1, 1, 1, 2, 2]
    names(caplog.messages[0], f"{cert} expires at")
    names(caplog.messages[1], f"{cert} expired at")


def test_ca_gets_a_warning_of_its_own(tmp_path: Path) -> None:
    ca = lasting(90, tmp_path)[2]
    pems = tls.read((None, None, ca))
    ends_s = ends_of(pems)["authority"]
    assert expiry_warnings(pems, ends_s - 15 * DAY_S) == []
    (warning,) = expiry_warnings(pems, ends_s - 13 * DAY_S)
    names(warning, f"--tls-ca {ca} expires at")
