"""Follows the manual for hosts with real nodes. Only addresses and paths differ, and the test stands in for systemd."""

import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from support.documented import printed, shown, type_in
from support.manual import DOCS, ROOT, block, blocks
from support.prerequisites import require
from support.program import Program, free_ports
from support.prometheus import Prometheus
from support.waiting import until

PAGE = "hosts.md"
ALL = (0, 1, 2)
BOOTSTRAP = "bootstrap = true\n"
CERTIFICATES = "".join(blocks(PAGE, "sh", "openssl"))
DECLARE = printed(PAGE, "declare shop/billing")
BUSY_MACHINE = {"FsyncSlow", "DiskStalled", "PeerRoundTripSlow"}
"""Alerts that are right if the machine of the test is slow."""


class Hosts:
    """The three hosts of the page, as folders and ports on 127.0.0.1."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.nodes = [Program(f"node-{number}", folder / f"node-{number}.log") for number in ALL]
        addresses = [f"10.0.0.1{number}:{port}" for number in ALL for port in (7400, 7401, 7402)]
        self._ports = dict(zip(addresses, free_ports(len(addresses)), strict=True))

    def _local(self, text: str) -> str:
        for address, port in self._ports.items():
            text = text.replace(address, f"127.0.0.1:{port}")
        text = re.sub(r"10\.0\.0\.\d+", "127.0.0.1", text).replace("/opt/leaderlease", sys.prefix)
        return re.sub(r"/(etc|var/lib)/leaderlease", str(self.folder), text)

    def _with_variables(self, script: str) -> str:
        variables = [printed(PAGE, name) for name in ("LEADERLEASE_ENDPOINTS", "LEADERLEASE_TLS_CA")]
        return self._local("\n".join([*variables, script]))

    def run(self, script: str) -> str:
        """Run commands with the variables of the page, and return their output."""
        return type_in(self._with_variables(script), self.folder)

    @contextmanager
    def job(self, name: str, command: str) -> Iterator[Program]:
        """Run a command that ends with ``&`` until the end of the block."""
        job = Program(name, self.folder / f"{name}.log")
        script = self._with_variables(f"exec {sys.prefix}/bin/{command.removesuffix('&')}")
        job.launch(["bash", "-ec", f"cd {self.folder}\n{script}"])
        try:
            yield job
        finally:
            job.stop()

    def wait_for(self, words: str, command: str = "leaderlease status") -> None:
        """Repeat a command until it prints these words."""
        until(words, lambda: words in self.run(f"{command} || true"))

    def start(self, settings: str, *numbers: int) -> None:
        """Start these nodes with the command of the systemd unit, and stop each first if it runs."""
        unit = block(PAGE, "ini")
        (command,) = re.findall(r"ExecStart=(.*)", self._local(unit))
        (state,) = re.findall(r"StateDirectory=(.*)", unit)
        for number in numbers:
            node = self.nodes[number]
            node.stop()
            own = settings.replace('"node-0"', f'"{node.name}"').replace('"0.0.0.0', f'"10.0.0.1{number}')
            own = own.replace("/var/lib/leaderlease", f"/var/lib/leaderlease/{node.name}")
            (self.folder / f"{node.name}.toml").write_text(self._local(own))
            directories = [self.folder / name.replace("leaderlease", node.name) for name in state.split()]
            for directory in directories:
                directory.mkdir(exist_ok=True)
            # `useradd --system` creates no home directory.
            variables = {"STATE_DIRECTORY": ":".join(map(str, directories)), "HOME": str(self.folder / "missing")}
            node.launch(command.replace("node.toml", f"{node.name}.toml").split(), variables)

    def monitor(self) -> Prometheus:
        """Start a Prometheus with the rules and the scrape job of the page. It scrapes more often."""
        type_in(printed(PAGE, "rules.yaml").replace("> ", f"> {self.folder}/"), ROOT)
        configuration = yaml.safe_load(self._local(block(PAGE, "yaml", "scrape_configs")))
        (rules,), (job,) = configuration["rule_files"], configuration["scrape_configs"]
        del job["scrape_interval"]
        return Prometheus(self.folder, {}, self.folder / rules, [job | {"job_name": "hosts"}])

    def lose_disks(self, *numbers: int) -> None:
        """Kill these nodes, and delete their data."""
        for number in numbers:
            self.nodes[number].kill()
            shutil.rmtree(self.folder / self.nodes[number].name)


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    require(shutil.which("openssl"), "no openssl")
    found = Hosts(tmp_path)
    yield found
    for node in found.nodes:
        node.kill()
        print(node.tail())


@pytest.fixture
def prometheus(hosts: Hosts) -> Iterator[Prometheus]:
    started = hosts.monitor()
    yield started
    started.stop()


@pytest.mark.slow
def test_documented_prometheus_names_each_fault_of_the_nodes_and_misses_no_operator(
    hosts: Hosts, prometheus: Prometheus
) -> None:
    """Pending alerts count, so that the test need not wait for minutes. The certificates last one more day."""

    def expect(*alerts: str) -> None:
        def raised() -> set[str]:
            names = {one["metric"]["alertname"].removeprefix("LeaderLease") for one in prometheus.query("ALERTS")}
            return names - BUSY_MACHINE

        prometheus.until(f"the alerts are {alerts}", lambda: raised() == set(alerts))

    settings = block(PAGE, "toml", "[peers]")
    hosts.run(CERTIFICATES.replace("-days 365 ", "-days 1 "))
    hosts.start(settings, *ALL)
    prometheus.until("all nodes work", lambda: prometheus.query("count(leaderlease_can_lose == 1) == 3"))
    expect("CertificateExpiresSoon")

    hosts.lose_disks(2)
    expect("CertificateExpiresSoon", "MemberDown", "QuorumDegraded")
    assert prometheus.query('ALERTS{alertname="LeaderLeaseMemberDown", quorum="default", peer="node-2"}')
    hosts.lose_disks(1)
    expect("CertificateExpiresSoon", "MemberDown", "QuorumLost")
    hosts.start(block(PAGE, "toml", "era = 1").replace('"3s"', '"1h"') + settings.replace(BOOTSTRAP, ""), *ALL)
    expect("CertificateExpiresSoon", "QuorumLost", "WaitingForEra")
    assert not prometheus.query('last_over_time(ALERTS{alertname=~"LeaderLease(Operator|Reconcile|Webhook).*"}[1h])')


@pytest.mark.slow
def test_documented_quorum_recovers_from_one_and_then_two_lost_disks(hosts: Hosts) -> None:
    healthy = "3 of 3 nodes work together"
    first = block(PAGE, "toml", "[peers]")
    usual = first.replace(BOOTSTRAP, "")
    hosts.run(CERTIFICATES)
    hosts.start(first, *ALL)
    hosts.wait_for(healthy)
    hosts.run(DECLARE)
    hosts.run(printed("cli.md", "declarations -o yaml"))

    hosts.lose_disks(2)
    hosts.start(usual, 2)
    hosts.wait_for("copied 100 %", printed(PAGE, "quorum members"))
    hosts.run(printed(PAGE, "quorum replace"))
    hosts.wait_for(healthy)

    hosts.lose_disks(1, 2)
    recover = printed(PAGE, "quorum recover")
    hosts.wait_for(recover)
    assert re.search(r"^--era +1$", hosts.run(recover), re.MULTILINE)
    hosts.start(block(PAGE, "toml", "era = 1") + usual, *ALL)
    hosts.wait_for(healthy)
    hosts.run(printed("cli.md", "declarations --apply"))
    hosts.run(printed("permanent-locks.md", "confirm-locks"))

    for number in ALL:
        hosts.start(usual, number)
        hosts.wait_for(healthy)
    assert f"LEASE_TERM={2**40 + 1}" in hosts.run("leaderlease run --lease shop/billing -- env | grep LEASE_TERM")


@pytest.mark.slow
def test_documented_nodes_with_a_forgotten_bootstrap_do_not_start_again_on_empty_disks(hosts: Hosts) -> None:
    settings = block(PAGE, "toml", "[peers]")
    hosts.run(CERTIFICATES)
    hosts.start(settings, *ALL)
    hosts.wait_for("3 of 3 nodes work together")
    hosts.lose_disks(*ALL)
    hosts.start(settings, *ALL)
    hosts.wait_for(printed(PAGE, "quorum recover"), "leaderlease status 2>&1")


@pytest.mark.parametrize("language", ["crontab", pytest.param("ini", marks=pytest.mark.slow)])
def test_recipes_of_run_work_against_this_quorum_with_only_their_own_variables(hosts: Hosts, language: str) -> None:
    """Neither cron nor systemd passes on the variables or the ``PATH`` of a shell."""
    hosts.run(CERTIFICATES)
    hosts.start(block(PAGE, "toml", "[peers]"), *ALL)
    hosts.wait_for("3 of 3 nodes work together")
    (hosts.folder / "bin").mkdir()
    hosts.run(printed(PAGE, "ln -s").replace("/usr/local/bin", "bin"))
    for command in re.findall(r"`(leaderlease declare .*?)`", (DOCS / "run.md").read_text()):
        hosts.run(command)

    recipe = block("run.md", language)
    variables = re.findall(r"^(?:Environment=)?([A-Z_]+=.*)", recipe, re.MULTILINE)
    default_path = {"crontab": "/usr/bin:/bin", "ini": "/usr/local/bin:/usr/bin"}[language]
    (wrapper,) = re.findall(r"leaderlease run .* -- ", recipe)
    line = f"env -i PATH={default_path} {' '.join(variables)} {wrapper} printenv LEASE_TERM"
    assert "1" in hosts.run(line.replace("/usr/local/bin", f"{hosts.folder}/bin")).splitlines()


@pytest.mark.slow
def test_documented_drill_shows_what_the_page_says_and_a_bug_report_has_no_nonce(hosts: Hosts) -> None:
    """``test_documented_prometheus_names_each_fault_of_the_nodes_and_misses_no_operator`` has the drill's alerts."""
    healthy = "3 of 3 nodes work together"
    declare, alice_command, bob_command, get = block(PAGE, "sh", "leaderlease run").splitlines()
    first = block(PAGE, "toml", "[peers]")
    hosts.run(CERTIFICATES)
    hosts.start(first, *ALL)
    hosts.wait_for(healthy)
    hosts.run(declare)

    def leader() -> list[str]:
        return next(row for row in hosts.run(get).splitlines() if row.startswith("shop/drill")).split()[2:4]

    with hosts.job("alice", alice_command) as alice:
        hosts.wait_for("alice", get)
        with hosts.job("bob", bob_command):
            assert leader() == ["alice", "1"]
            alice.kill()
            until("bob leads", lambda: leader() == ["bob", "2"])

            hosts.nodes[2].stop()
            (degraded,) = re.findall(r"`leaderlease status` must say `(.*?)`", (DOCS / PAGE).read_text())
            hosts.wait_for(degraded)
            report = shown("troubleshooting.md", "leaderlease version").replace("shop/billing", "shop/drill")
            hosts.run(report.partition("journalctl")[0])
            (nonce,) = re.findall(r'"nonce": "(\w+)"', hosts.run(f"{get} -o json"))
            assert not any(
                nonce in file.read_text() for glob in ("*.yaml", "*.log") for file in hosts.folder.glob(glob)
            )

            hosts.start(first.replace(BOOTSTRAP, ""), 2)
            hosts.wait_for(healthy)
            assert leader() == ["bob", "2"]
    hosts.run(printed(PAGE, "leaderlease withdraw"))
