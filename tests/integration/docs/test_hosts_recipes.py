"""Runs the certificate recipe and the alert rule of the manual for hosts, which need no nodes."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from integration.docs.test_hosts import CERTIFICATES
from support.alerts import nodes
from support.dashboard import CHART_FILES
from support.documented import type_in
from support.manual import block
from support.prerequisites import require

PAGE = "hosts.md"
SIGN = block(PAGE, "sh", "$sign")
LEASE = {"namespace": "shop", "lease": "billing"}


def contents(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in folder.iterdir() if file.suffix in (".key", ".crt")}


@pytest.fixture
def installed(tmp_path: Path) -> dict[str, bytes]:
    require(shutil.which("openssl"), "no openssl")
    type_in(CERTIFICATES, tmp_path)
    return contents(tmp_path)


@pytest.mark.parametrize("commands", [SIGN, CERTIFICATES], ids=["signing", "all"])
def test_second_run_renews_the_certificates_and_keeps_the_ca_and_all_keys(
    installed: dict[str, bytes], tmp_path: Path, commands: str
) -> None:
    type_in(commands, tmp_path)
    assert {name for name, _ in contents(tmp_path).items() - installed.items()} == {"server.crt", "client.crt"}
    type_in("openssl verify -x509_strict -CAfile ca.crt server.crt client.crt", tmp_path)
    assert not any(key.stat().st_mode & 0o077 for key in tmp_path.glob("*.key"))


@pytest.mark.parametrize("missing", ["ca.key", "ca.crt"])
def test_run_with_half_of_the_ca_changes_nothing(installed: dict[str, bytes], tmp_path: Path, missing: str) -> None:
    """A terminal continues after a command that fails."""
    (tmp_path / missing).unlink()
    del installed[missing]
    assert subprocess.run(["sh", "-c", CERTIFICATES], cwd=tmp_path, check=False).returncode
    assert contents(tmp_path) == installed


def test_renewal_in_the_wrong_folder_creates_no_second_ca(tmp_path: Path) -> None:
    require(shutil.which("openssl"), "no openssl")
    assert subprocess.run(["sh", "-c", SIGN], cwd=tmp_path, check=False).returncode
    assert contents(tmp_path) == {}


SITUATIONS = {
    "somebody leads": (("1x40",) * 3, ()),
    "one node lags, and one is down": (("1x40", "0x40", "1x4 stale"), ()),
    "a failover takes a minute": (("1x7 0x3 1x40",) * 3, ()),
    "the leader is locked out for five minutes": (("1x7 0x19 1x20",) * 3, range(4, 7)),
    "the series disappear": (("1x7 stale",) * 3, range(4, 11)),
    "the leader stops, and then the series disappear": (("1x7 0x11 stale",) * 3, range(4, 11)),
    "the lease was never held": ((), range(2, 11)),
    "the majority is lost": (("1x7 0x40",) * 3, ()),
    "no node is scraped": (("1x7 stale",) * 3, ()),
}
"""The samples of each node, 15 s apart, and the minutes at which the alert fires."""
OUTAGES = ("the majority is lost", "no node is scraped")
"""The situations in which the quorum shares the samples of the lease. The chart's rules page for them."""


def test_rule_fires_while_the_lease_has_no_leader_or_no_series(tmp_path: Path) -> None:
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    rules = block(PAGE, "yaml", "leaderlease_has_leader")
    (tmp_path / "rules.yaml").write_text(rules)
    (rule,) = yaml.safe_load(rules)["groups"][0]["rules"]
    ours = {"quorum": "default", **LEASE}
    fired = [{"exp_labels": {**ours, "severity": "critical"}, "exp_annotations": rule["annotations"]}]
    tests = []
    for name, (samples, firing) in SITUATIONS.items():
        series = dict(nodes("has_leader", *samples, labels=ours))
        series |= nodes("quorum_available", *(samples if name in OUTAGES else ("1x40",)))
        series |= nodes("quorum_available", "0x40", labels={"quorum": "other"})
        for label in ours:
            series |= nodes("has_leader", "1x40", labels={**ours, label: "other"})
        given = [{"series": key, "values": values} for key, values in series.items()]
        checks = [
            {"eval_time": f"{at}m", "alertname": rule["alert"], "exp_alerts": fired if at in firing else []}
            for at in range(11)
        ]
        tests.append({"name": name, "interval": "15s", "input_series": given, "alert_rule_test": checks})
    files = [str(CHART_FILES / "rules.yaml"), "rules.yaml"]
    content = {"rule_files": files, "evaluation_interval": "15s", "tests": tests}
    (tmp_path / "tests.json").write_text(json.dumps(content))
    type_in("promtool test rules tests.json", tmp_path)
