"""Machine-readable command output keeps the keys and types that it had in the latest release."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import yaml

from compat.promises import PROMISES, Problems
from compat.shell import Shell, json_lines, until_printed
from leaderlease import blocking
from leaderlease.wire.spec import Spec
from support.endpoints import declare
from support.processes import Quorum
from support.program import Program
from support.sidecars import ask
from support.waiting import PATIENCE_S, until


def make_transitions(endpoints: str, name: str) -> None:
    """Acquire, transfer and release a lease. Then acquire it as a permanent lock and revoke it."""
    with blocking.connect(endpoints) as client, ThreadPoolExecutor() as pool:
        lease = client.acquire(name, "alice")
        waiting = pool.submit(client.acquire, name, "bob", timeout=PATIENCE_S)
        until("bob waits", lambda: client.get(name).candidates)
        lease.release(successor="bob")
        waiting.result().release()
        client.revoke(name, client.acquire(name, "carol", duration="never").term)


def until_all_transitions(program: Program) -> None:
    kinds = {"acquired", "transferred", "released", "revoked"}
    until(f"{program.name} prints {kinds}", lambda: kinds <= {line["kind"] for line in json_lines(program)})


def test_json_output_of_declare_and_withdraw_is_backward_compatible(shell: Shell) -> None:
    declared = shell.json(
        *("declare", "cli/declared", "--duration", "5s", "--lock-delay", "1s", "--identity", "a", "--identity", "b"),
        *("--mode", "Paused", "--renew-deadline", "2s", "--retry-period", "500ms"),
        *("--preference", "Priority", "--no-failback", "10m"),
    )
    PROMISES.check_shape("cli.declare", declared)
    PROMISES.check_shape("cli.withdraw", shell.json("withdraw", "cli/declared"))


def test_backup_of_declarations_from_each_release_can_be_applied(tmp_path: Path) -> None:
    with Quorum(tmp_path, 1) as quorum:
        shell = Shell(tmp_path, quorum.endpoints)
        shell.json("declare", "backup/lock", "--duration", "never", "--identity", "a")
        declare(quorum.endpoints, "backup/sealed", Spec(16_000, replaces="shop/lock"))
        backup = shell.json("declarations")
        PROMISES.check_shape("cli.declarations", backup)

        def refusals(old: Any, new: Any) -> Problems:
            if (ran := shell.run("declarations", "--apply", "-", stdin=json.dumps(old))).code:
                yield "declarations --apply", ran.err

        PROMISES.check("backups", "declarations", backup, refusals)


def test_json_output_of_get_verify_and_transfer_is_backward_compatible(shell: Shell) -> None:
    shell.hold("cli/main", "--identity", "alice", "--duration", "30s")
    bob = shell.campaign("cli/main", "--identity", "bob", "--duration", "30s")
    until("bob waits", lambda: shell.json("get", "cli/main")["candidates"] == ["bob"])
    held = shell.json("get", "cli/main")
    PROMISES.check_shape("cli.get NAME", held)
    PROMISES.check_shape("cli.verify", shell.json("verify", "cli/main", str(held["term"])))
    PROMISES.check_shape("cli.verify", shell.json("verify", "cli/main", "999", exit_code=76))
    PROMISES.check_shape("cli.get", shell.json("get", "--prefix", "cli/main"))
    PROMISES.check_shape("cli.transfer", shell.json("transfer", "cli/main", "--to", "bob"))
    bob.until_elected()


def test_json_output_for_permanent_locks_is_backward_compatible(shell: Shell) -> None:
    shell.hold("cli/lock", "--identity", "carol", "--duration", "never")
    lock = shell.json("get", "cli/lock")
    PROMISES.check_shape("cli.get NAME", lock)
    PROMISES.check_shape("cli.get", shell.json("get", "--prefix", "cli/lock"))
    released = shell.json("release", "cli/lock", "--nonce", lock["holder"]["nonce"], "--ended")
    PROMISES.check_shape("cli.release --nonce", released)


def test_json_output_for_a_revocation_is_backward_compatible(shell: Shell) -> None:
    shell.hold("cli/revoked", "--duration", "never")
    PROMISES.check_shape("cli.release --revoke", shell.json("release", "cli/revoked", "--revoke", "--term", "1"))


def test_release_command_frees_the_lease_early_when_given_the_ended_flag(shell: Shell) -> None:
    shell.hold("cli/ended", "--duration", "1h", "--once").kill()
    nonce = shell.json("get", "cli/ended")["holder"]["nonce"]
    PROMISES.check_shape("cli.release --nonce of a timed lease", shell.json("release", "cli/ended", "--nonce", nonce))
    PROMISES.check_shape("cli.release --nonce", shell.json("release", "cli/ended", "--nonce", nonce, "--ended"))
    ran = shell.run("run", "--lease", "cli/ended", "--wait", "30s", "--", "true")
    assert ran.code == 0, ran.err


@pytest.mark.parametrize("command", ["status", "version"])
def test_json_output_of_status_and_version_is_backward_compatible(shell: Shell, command: str) -> None:
    PROMISES.check_shape(f"cli.{command}", shell.json(command))


def test_json_output_of_bench_is_backward_compatible(shell: Shell) -> None:
    """The exit code is not checked because it depends on the speed of the machine."""
    PROMISES.check_shape("cli.bench", json.loads(shell.run("bench", "--quick", "-o", "json", "release").out))


def test_get_command_still_supports_the_name_and_yaml_output_formats(shell: Shell) -> None:
    with blocking.connect(shell.endpoints) as client, client.lead("names/a", "alice"), client.lead("names/b", "bob"):
        assert sorted(shell.run("get", "--prefix", "names/", "-o", "name").out.splitlines()) == ["names/a", "names/b"]
        PROMISES.check_shape("cli.get NAME", yaml.safe_load(shell.run("get", "names/a", "-o", "yaml").out))


def test_json_output_and_exit_code_of_watch_mode_are_backward_compatible(shell: Shell) -> None:
    with blocking.connect(shell.endpoints) as client:
        client.acquire("watched/first", "alice").release()
    watch = shell.start("get", "-w", "--prefix", "watched/", "-o", "json")
    until_printed(watch, "watched/first")
    make_transitions(shell.endpoints, "watched/second")
    until_all_transitions(watch)
    for line in watch.output.split("\n")[:-1]:
        PROMISES.check_shape("cli.get -w", json.loads(line))
    watch.signal(signal.SIGINT)
    assert watch.exit_code() == 130


def test_ports_and_json_output_of_the_dev_command_are_backward_compatible(tmp_path: Path) -> None:
    def free_ports_in_a_row() -> int:
        ports = [node.client_port for node in Quorum(tmp_path, 8).nodes]
        return ports[0] if ports == list(range(ports[0], ports[0] + 24, 3)) else 0

    first = until("24 ports in a row are free", free_ports_in_a_row)
    ports = [first, first + 10, first + 20]
    with Shell(tmp_path) as shell:
        dev = shell.start("dev", "-o", "json", "--port", str(first))
        until_printed(dev, "In another terminal")
        assert [ask(port + 2, "GET", "/readyz").status for port in ports] == [200, 200, 200]
        make_transitions(",".join(f"127.0.0.1:{port}" for port in ports), "dev/lease")
        until_all_transitions(dev)
        assert dev.stop() == 0
    for line in json_lines(dev):
        PROMISES.check_shape("cli.dev", line)


def test_fields_of_json_logs_are_backward_compatible(shell: Shell) -> None:
    holder = shell.hold("cli/logged", "--log-format", "json")
    (elected,) = until("the record is complete", lambda: [one for one in json_lines(holder) if "term" in one])
    PROMISES.check_shape("log of an election", elected)


@pytest.mark.parametrize("topic", [(), ("disks",), ("LeaderLeaseQuorumLost",)], ids=["topics", "page", "alert"])
def test_help_prints_the_manual(shell: Shell, topic: tuple[str, ...]) -> None:
    ran = shell.run("help", *topic)
    assert ran.code == 0, ran.err
    assert ran.out


@pytest.mark.parametrize("name", ["bash", "zsh", "fish"])
def test_completion_prints_a_script_for_each_shell(shell: Shell, name: str) -> None:
    assert "leaderlease" in shell.run("completion", name).out


def test_shell_completion_suggests_lease_names(shell: Shell) -> None:
    with blocking.connect(shell.endpoints) as client, client.lead("completed/lease", "alice"):
        ran = shell.run(_LEADERLEASE_COMPLETE="bash_complete", COMP_WORDS="leaderlease get completed/", COMP_CWORD="2")
    assert "completed/lease" in ran.out
