"""Rolling upgrades from each released version while its ``leaderlease run`` and its sidecar hold leases."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from compat.mixed import cases, mixed_quorum, programs_for, restart_as, run_client, versions
from compat.shell import Shell
from leaderlease import __version__
from support.processes import Node, Quorum, wait_connected
from support.releases import CURRENT, RELEASES, V0_1_1, Code, Release, unpack

LOCK = ("--namespace", "mixed", "--lease", "lock", "--duration", "never")


class Upgrade:
    """Three nodes and two lease holders that initially run the same released version."""

    def __init__(self, release: Release, quorum: Quorum, shell: Shell) -> None:
        self.release = release
        self.old = unpack(release)
        self.quorum = quorum
        self.shell = shell
        self.holder = shell.hold("mixed/kept", "--duration", "5s", "--once", code=self.old)
        self.sidecar = shell.sidecar("pod-0", *LOCK, code=self.old)
        self.sidecar.until_leader()
        self._upgraded = 0
        self._terms: dict[Path, int] = {}

    def upgrade_next_node(self) -> None:
        restart_as(self.quorum, self.quorum.nodes[self._upgraded])
        self._upgraded += 1
        wait_connected(self.quorum.nodes[:3])
        expected = [__version__] * self._upgraded + [self.release.reported_version] * (3 - self._upgraded)
        assert versions(self.quorum) == expected

    def check_clients(self, *, sdk: Code, at: Node) -> None:
        """Run each client program, and assert that it gets a higher term than in its previous run."""
        for program in programs_for(self.release):
            term = run_client(self.shell, program, sdk=sdk, at=at)["term"]
            assert term > self._terms.get(program, 0)
            self._terms[program] = term

    def check_holders(self) -> None:
        """Assert that both holders still hold their leases with their original terms."""
        self.holder.until_renewed()
        self.shell.json("verify", "mixed/kept", "1")
        assert self.sidecar.document()["token"] == 1

    def try_change(self, line: str, *, by: Code, at: Node) -> bool:
        """Run a ``leaderlease quorum`` command, and return whether it succeeded.

        The only tolerated failure is that a member of 0.1.1 is too old for the change (see docs/upgrade.md).
        """
        ran = self.shell.run("quorum", *line.split(), "--endpoints", at.endpoint, code=by)
        is_too_old = self.release == V0_1_1 and ran.code == 77 and "version" in ran.err
        assert ran.code == 0 or is_too_old, ran.err
        return not is_too_old


@pytest.fixture
def upgrade(release: Release, tmp_path: Path) -> Iterator[Upgrade]:
    quorum = mixed_quorum(tmp_path, [unpack(release)] * 3, settings_of=release)
    with quorum, Shell(tmp_path, quorum.endpoints) as shell:
        yield Upgrade(release, quorum, shell)


@pytest.mark.parametrize("release", cases(RELEASES), ids=str)
def test_holders_keep_their_terms_during_a_rolling_upgrade(upgrade: Upgrade) -> None:
    first, _, last = upgrade.quorum.nodes
    upgrade.upgrade_next_node()
    upgrade.check_clients(sdk=upgrade.old, at=first)
    upgrade.check_clients(sdk=CURRENT, at=last)

    upgrade.upgrade_next_node()
    upgrade.check_clients(sdk=upgrade.old, at=last)

    upgrade.upgrade_next_node()
    upgrade.check_holders()

    # The current sidecar finds the nonce in the state directory of the old one.
    upgrade.sidecar.kill()
    assert upgrade.shell.sidecar("pod-0", *LOCK).until_leader()["token"] == 1


@pytest.mark.parametrize("release", cases(RELEASES[1:]), ids=str)
def test_holders_keep_their_terms_when_membership_changes_during_rolling_upgrade(upgrade: Upgrade) -> None:
    """Release 0.1.0 is excluded because it does not support membership changes."""
    quorum = upgrade.quorum
    first, _, last = quorum.nodes
    upgrade.upgrade_next_node()
    upgrade.try_change("compact", by=CURRENT, at=last)

    upgrade.upgrade_next_node()
    quorum.join(spare := quorum.add())
    if upgrade.try_change("add node-3", by=CURRENT, at=first):
        quorum.wait_ready()
        assert upgrade.try_change("remove node-3", by=upgrade.old, at=last)
    spare.kill()

    upgrade.upgrade_next_node()
    assert upgrade.try_change("compact", by=upgrade.old, at=last)
    upgrade.check_holders()
