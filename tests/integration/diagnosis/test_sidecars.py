"""Each failure of a real sidecar has its own reason, whether it is read from the API or from the log."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme
from msgspec.structs import replace

from leaderlease import blocking
from leaderlease.diagnosis import causes
from leaderlease.diagnosis.facts import SidecarReport
from leaderlease.diagnosis.sidecars import FORMER, parse_report, report_in_log
from leaderlease.errors import CauseCode
from leaderlease.local.ports import free_ports
from leaderlease.wire.spec import Spec
from support.causes import MISLEADING, reason_for, reworded
from support.certificates import issue_files, write
from support.durations import SHORT_LEASE
from support.endpoints import declare
from support.processes import Quorum
from support.sidecars import Sidecar, Sidecars
from support.tables import first_in_ci
from support.waiting import until

NAME = "test/x"
HASTY = ("--stale-after", "1s")
COMMAND = (sys.executable, "-m", "leaderlease", "sidecar", "--listen", "127.0.0.1:0", "--app-port", "none")


@pytest.fixture
def sidecars(tmp_path: Path) -> Iterator[Sidecars]:
    made = Sidecars(tmp_path, [f"127.0.0.1:{free_ports()}"])
    yield made
    made.close()


def expect(sidecar: Sidecar, reason: str, words: str = "") -> None:
    """Wait until the API and the log both show ``reason``, with ``words`` in the sidecar's own text.

    Then check that ``why`` gives that reason whatever the texts say.
    """

    def shows(report: SidecarReport | None) -> bool:
        return report is not None and report.cause == reason and words in report.reason

    def read() -> tuple[bytes, str] | None:
        body, log = sidecar.ask("GET", "/v1/leases/x").body, sidecar.output
        return (body, log) if shows(parse_report(body)) and shows(report_in_log(log, NAME)) else None

    body, log = until(f"the API and the log show {reason}", read)
    assert json.loads(body)["cause"] == reason
    for text in MISLEADING:
        for report in (replace(parse_report(body), reason=text), report_in_log(reworded(log, text), NAME)):
            assert report.cause == reason
            assert reason not in causes.OBSTACLES or reason_for(report) == reason


def test_every_code_is_a_reason_of_why() -> None:
    assert all(getattr(causes, code.name) == code for code in CauseCode)


@pytest.mark.slow
def test_refusal_has_the_code_that_the_declaration_gives_it(sidecars: Sidecars, tmp_path: Path) -> None:
    def until_cause(cause: str) -> SidecarReport:
        until("the log has it", lambda: report_in_log(reworded(sidecar.output, "other words"), NAME).cause == cause)
        return until(cause, lambda: (one := parse_report(sidecar.ask("GET", "/").body)).cause == cause and one)

    with Quorum(tmp_path / "nodes", 1, auto_declare=False) as quorum:
        sidecars.endpoints = quorum.endpoints[0]
        sidecar = sidecars.start("a", "x")
        assert reason_for(replace(until_cause("NotDeclared"), reason="other words")) == "OtherCluster"
        for mode, cause in (("Paused", "Paused"), ("ObserveOnly", "ObserveOnly"), ("Active", "NotAdmitted")):
            declare(quorum.endpoints, NAME, Spec(60_000, mode=mode, identities=("b",)))
            until_cause(cause)
        declare(quorum.endpoints, NAME, Spec(60_000))
        assert sidecar.until_leader()["cause"] == ""


@pytest.mark.slow
def test_node_without_a_majority_has_its_own_code(sidecars: Sidecars, tmp_path: Path) -> None:
    with Quorum(tmp_path / "nodes", 3) as quorum:
        sidecars.endpoints = quorum.endpoints[0]
        sidecar = sidecars.start("a", "x", *HASTY, "--duration", SHORT_LEASE)
        sidecar.until_leader()
        for node in quorum.nodes[1:]:
            node.kill()
        expect(sidecar, "NoMajority")


@pytest.mark.slow
def test_sidecar_of_a_pod_without_the_label_has_its_own_code(sidecars: Sidecars) -> None:
    sidecar = sidecars.make("a", "x")
    sidecar.variables["LEADERLEASE_POD_LABEL"] = ""
    assert sidecar.start().until_state("stopped")["cause"] == "InjectionMissed"


@pytest.mark.parametrize("log_format", first_in_ci(["text", "json"]))
def test_log_of_a_failing_health_check_is_read_in_both_formats(sidecars: Sidecars, log_format: str) -> None:
    sidecar = sidecars.make("a", "x", "--health", "exec:false", "--health-failures", "1", "--log-format", log_format)
    sidecar.launch([*COMMAND, *sidecar.options], {})
    until("the log shows it", lambda: report_in_log(sidecar.output, NAME).cause == "HealthCheckFailing")
    assert report_in_log(sidecar.output, NAME).reason == "false exited with 1"
    assert reason_for(report_in_log(reworded(sidecar.output, "other words"), NAME)) == "HealthCheckFailing"


@pytest.mark.slow
def test_recovered_application_has_no_obstacle(sidecars: Sidecars, tmp_path: Path) -> None:
    with Quorum(tmp_path / "nodes", 1) as quorum:
        sidecars.endpoints = quorum.endpoints[0]
        sidecar = sidecars.start("a", "x", "--health", f"exec:test -e {tmp_path}/up", "--health-failures", "1")
        expect(sidecar, "HealthCheckFailing", "test exited with 1")
        (tmp_path / "up").touch()
        expect(sidecar, "")


@pytest.mark.slow
def test_names_that_do_not_resolve_are_recognized_even_with_many_long_endpoints(sidecars: Sidecars) -> None:
    sidecars.endpoints = ",".join(f"node-{i}.{'a' * 60}.{'b' * 40}.invalid:7400" for i in range(7))
    expect(sidecars.start("a", "x", *HASTY), "DnsFailure", "unknown host")


@pytest.mark.slow
def test_one_name_that_does_not_resolve_is_not_a_dns_failure(sidecars: Sidecars) -> None:
    sidecars.endpoints = f"node-0.invalid:7400,{sidecars.endpoints}"
    expect(sidecars.start("a", "x", *HASTY), "CannotConnect", "connection refused")


def test_untrusted_ca_and_refused_token_are_told_apart(sidecars: Sidecars, tmp_path: Path) -> None:
    cert, key, ca = issue_files(trustme.CA(), tmp_path / "tls")
    options = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca), "--auth", "tokens")
    with Quorum(tmp_path / "nodes", 1, options=options) as quorum:
        sidecars.endpoints = quorum.endpoints[0]
        other = write(tmp_path / "other.crt", trustme.CA().cert_pem.bytes())
        distrustful = sidecars.start("a", "x", *HASTY, "--tls-ca", str(other))
        tokenless = sidecars.start("b", "x", *HASTY, "--tls-ca", str(ca))
        expect(distrustful, "UntrustedCA", "not trusted")
        expect(tokenless, "TokenRefused", "requires a ServiceAccount token")


@pytest.mark.slow
def test_new_quorum_at_the_old_address_is_another_cluster(sidecars: Sidecars, tmp_path: Path) -> None:
    with Quorum(tmp_path / "old", 1) as old:
        sidecars.endpoints = old.endpoints[0]
        sidecar = sidecars.start("a", "x", *HASTY, "--duration", SHORT_LEASE)
        sidecar.until_leader()
    expect(sidecar, "CannotConnect")
    until("the SDK warns", lambda: "keeps trying" in sidecar.output)
    new = Quorum(tmp_path / "new", 1)
    new.nodes[0].listen_from(old.nodes[0].client_port)
    with new:
        expect(sidecar, "OtherCluster", "belongs to cluster")
        until("the SDK warns again", lambda: re.search("belongs to cluster.*keeps trying", sidecar.output))
    with old:
        expect(sidecar, "")


def test_log_shows_whether_the_sidecar_leads(sidecars: Sidecars, tmp_path: Path) -> None:
    with Quorum(tmp_path / "nodes", 1) as quorum, blocking.connect(quorum.endpoints) as client:
        sidecars.endpoints = quorum.endpoints[0]
        sidecar = sidecars.start("a", "x")
        leading = SidecarReport("leading", is_leader=True, term=1, cause="")
        until("the log shows the election", lambda: report_in_log(sidecar.output, NAME) == leading)
        assert report_in_log(reworded(sidecar.output, "other words"), NAME) == leading
        assert report_in_log(sidecar.output, "test/other") == SidecarReport(cause="")
        client.declare(NAME, mode="Paused")
        sidecar.release("x")
        until(
            "the log shows the release", lambda: report_in_log(sidecar.output, NAME) == SidecarReport(FORMER, cause="")
        )


def test_failed_connection_to_a_second_node_is_no_obstacle() -> None:
    lines = ("connected to node-0:7400", "node-1:7400: unknown host")
    log = "\n".join(json.dumps({"logger": "leaderlease.session", "msg": line}) for line in lines)
    assert report_in_log(log, NAME) == SidecarReport(cause="")


@pytest.mark.parametrize("body", [b"", b"<html>", b"{}", b"[]", b'{"state": 1}', b'{"state": "\xff"}', b"[" * 100_000])
def test_answer_of_another_server_is_not_a_report(body: bytes) -> None:
    assert parse_report(body) is None
    assert report_in_log(body.decode(errors="replace"), NAME) == SidecarReport(cause="")


def test_report_without_a_code_has_no_cause_whatever_its_text_says() -> None:
    report = parse_report(b'{"state": "waiting", "reason": "could not connect to a:1: unknown host"}')
    assert reason_for(report) == "Unknown"


def test_report_is_one_bounded_line() -> None:
    report = parse_report(json.dumps({"state": "unhealthy", "reason": "a\n\x1b[2J" + "b" * 5_000}).encode())
    assert report.reason.isprintable()
    assert len(report.reason) < 600
