"""A rolling upgrade from the latest release, and its rollback, while holders of both versions keep their leases."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from compat.mixed import LATEST, PROGRAMS, mixed_quorum, restart_as, run_client, versions
from compat.shell import Shell
from leaderlease import __version__
from support.processes import Node, Quorum, wait_connected
from support.releases import CURRENT, Code, unpack

LOCK = ("--namespace", "mixed", "--duration", "never", "--lease")


class Upgrade:
    """Three nodes that initially run the latest release, and a ``leaderlease run`` and a sidecar of each version."""

    def __init__(self, quorum: Quorum, shell: Shell) -> None:
        self.old = unpack(LATEST)
        self.quorum = quorum
        self.shell = shell
        codes = {"old": self.old, "new": CURRENT}
        self.holders = {
            name: shell.hold(f"mixed/run-{name}", "--duration", "8s", "--once", code=code)
            for name, code in codes.items()
        }
        self.sidecars = {name: shell.sidecar(name, *LOCK, f"lock-{name}", code=code) for name, code in codes.items()}
        for sidecar in self.sidecars.values():
            sidecar.until_leader()
        self._terms: dict[Path, int] = {}

    def restart(self, node: Node, code: Code) -> None:
        restart_as(self.quorum, node, code)
        members = self.quorum.nodes[:3]
        wait_connected(members)
        expected = [__version__ if one.code == CURRENT else LATEST.reported_version for one in members]
        assert versions(self.quorum) == expected

    def check_clients(self, *, sdk: Code, at: Node) -> None:
        """Run each client program, and assert that it gets a higher term than in its previous run."""
        for program in PROGRAMS:
            term = run_client(self.shell, program, sdk=sdk, at=at)["term"]
            assert term > self._terms.get(program, 0)
            self._terms[program] = term

    def check_holders(self) -> None:
        """Assert that all holders still hold their leases with their original terms."""
        for name, holder in self.holders.items():
            holder.until_renewed()
            self.shell.json("verify", f"mixed/run-{name}", "1")
            assert self.sidecars[name].document()["token"] == 1

    def change(self, line: str, *, by: Code, at: Node) -> None:
        """Run a ``leaderlease quorum`` command, which must succeed."""
        ran = self.shell.run("quorum", *line.split(), "--endpoints", at.endpoint, code=by)
        assert ran.code == 0, ran.err

    def add_and_remove_member(self, code: Code, *, at: Node) -> None:
        """Let a learner of this version become a member, and remove it with the command of the latest release."""
        spare = self.quorum.add()
        spare.code = code
        self.quorum.join(spare)
        self.change(f"add {spare.name}", by=CURRENT, at=at)
        self.quorum.wait_ready()
        self.change(f"remove {spare.name}", by=self.old, at=at)
        spare.kill()


@pytest.fixture
def upgrade(tmp_path: Path) -> Iterator[Upgrade]:
    with mixed_quorum(tmp_path, [unpack(LATEST)] * 3) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        yield Upgrade(quorum, shell)


def test_holders_keep_their_terms_during_a_rolling_upgrade_and_its_rollback(upgrade: Upgrade) -> None:
    first, second, last = upgrade.quorum.nodes
    upgrade.restart(first, CURRENT)
    upgrade.check_clients(sdk=upgrade.old, at=first)
    upgrade.check_clients(sdk=CURRENT, at=last)

    upgrade.restart(second, CURRENT)
    upgrade.check_clients(sdk=upgrade.old, at=last)

    upgrade.restart(last, CURRENT)
    upgrade.check_holders()

    for node in (last, second, first):
        upgrade.restart(node, upgrade.old)
    upgrade.check_holders()

    # Each sidecar finds the nonce in the state directory of the other version.
    for name, code in (("old", CURRENT), ("new", upgrade.old)):
        upgrade.sidecars[name].kill()
        assert upgrade.shell.sidecar(name, *LOCK, f"lock-{name}", code=code).until_leader()["token"] == 1


def test_holders_keep_their_terms_when_membership_changes_during_rolling_upgrade(upgrade: Upgrade) -> None:
    first, second, last = upgrade.quorum.nodes
    upgrade.restart(first, CURRENT)
    upgrade.change("compact", by=CURRENT, at=last)
    upgrade.add_and_remove_member(CURRENT, at=last)

    upgrade.restart(second, CURRENT)
    upgrade.change("compact", by=upgrade.old, at=first)
    upgrade.add_and_remove_member(upgrade.old, at=first)

    upgrade.restart(last, CURRENT)
    upgrade.check_holders()
