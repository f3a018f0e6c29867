"""``leaderlease why`` has the keys, reasons and exit codes that it had in the latest release."""

from pathlib import Path

import click
import pytest
import trustme

from compat.mixed import LATEST
from compat.promises import PROMISES, changed
from compat.shell import Shell
from leaderlease import blocking
from leaderlease.cli.why import report
from leaderlease.diagnosis import causes
from leaderlease.diagnosis.explanation import Explanation
from leaderlease.diagnosis.sidecars import parse_report, report_in_log
from support.causes import reason_for
from support.certificates import issue_files, write
from support.processes import Quorum
from support.program import free_ports
from support.releases import unpack
from support.sidecars import Sidecar
from support.tables import first_in_ci
from support.waiting import until


def exit_code(reason: str) -> int:
    try:
        report(Explanation(name="why/any", reason=reason, message=""), "json")
    except click.exceptions.Exit as end:
        return end.exit_code
    return 0


def test_every_reason_keeps_its_name_and_exit_code() -> None:
    """Most reasons need Kubernetes. The tests in diagnosis/ check when each one is reported."""
    reasons = [value for name, value in vars(causes).items() if name.isupper() and isinstance(value, str)]
    PROMISES.check("codes", "why", {reason: exit_code(reason) for reason in reasons}, changed("reason of why "))


def test_json_output_for_a_vacant_and_a_held_lease_is_backward_compatible(shell: Shell) -> None:
    with blocking.connect(shell.endpoints) as client:
        client.declare("why/main", duration="30s")
        client.acquire("why/main", "alice").release()
    vacant = shell.json("why", "why/main", exit_code=77)
    shell.hold("why/main", "--identity", "bob")
    shell.campaign("why/main", "--identity", "carol")
    until("carol waits", lambda: shell.json("get", "why/main")["candidates"])
    held = shell.json("why", "why/main")
    assert (vacant["reason"], held["reason"]) == ("NoCandidate", "Held")
    assert [one["reason"] for one in held["candidates"]] == ["Held", "Waiting"]
    assert [one["ended_by"] for one in held["transitions"]] == ["", "released"]
    assert shell.run("why", "why/main", "-o", "name").out == "bob\n"
    for answer in (vacant, held):
        PROMISES.check_shape("cli.why", answer)


def test_json_output_without_a_node_is_backward_compatible(shell: Shell) -> None:
    answer = shell.json("why", "why/main", "--endpoints", f"127.0.0.1:{free_ports(1)[0]}", exit_code=69)
    assert answer["reason"] == "Unreachable"
    PROMISES.check_shape("cli.why", answer)


def until_diagnosed(sidecar: Sidecar, reason: str) -> None:
    until(f"the API shows {reason}", lambda: reason_for(parse_report(sidecar.ask("GET", "/").body)) == reason)
    until(f"the log shows {reason}", lambda: reason_for(report_in_log(sidecar.output, "test/x")) == reason)


@pytest.mark.parametrize("reason", first_in_ci(["CannotConnect", "HealthCheckFailing", "UntrustedCA", "TokenRefused"]))
def test_sidecar_of_the_latest_release_is_diagnosed(reason: str, tmp_path: Path) -> None:
    cert, key, ca = issue_files(trustme.CA(), tmp_path / "tls")
    other = write(tmp_path / "other.crt", trustme.CA().cert_pem.bytes())
    flags = {
        "HealthCheckFailing": ("--health", "exec:false"),
        "UntrustedCA": ("--tls-ca", str(other)),
        "TokenRefused": ("--tls-ca", str(ca)),
    }.get(reason, ())
    options = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca), "--auth", "tokens")
    with (
        Quorum(tmp_path / "nodes", 1, options=options) as quorum,
        Shell(tmp_path, quorum.endpoints) as shell,
    ):
        sidecar = shell.sidecar("a", "--lease", "test/x", "--stale-after", "1s", *flags, code=unpack(LATEST))
        until_diagnosed(sidecar, reason)
