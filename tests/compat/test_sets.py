"""Sets during an upgrade: from 0.10.0, which does not know them (P3, P12), and from the later releases."""

import subprocess
from pathlib import Path

import pytest

from compat.mixed import cases, mixed_quorum, restart_as
from compat.shell import Shell
from leaderlease import blocking
from leaderlease.errors import LeaseRefused
from leaderlease.wire.session import Spec
from support.durations import LONG_LEASE
from support.releases import CURRENT, RELEASES, V0_10_0, V0_11_0, Release, unpack
from support.sidecars import Sidecar
from support.waiting import until

NAME = "shop/queues"


def test_p3_set_waits_for_the_last_member_and_keeps_its_count_under_earlier_clients(tmp_path: Path) -> None:
    earlier = unpack(V0_10_0)
    with mixed_quorum(tmp_path, (earlier, CURRENT, CURRENT)) as quorum:
        old, new, _ = quorum.nodes
        for node, named in ((old, "upgrade"), (new, old.name)):
            with blocking.connect(node.endpoint) as client:
                with pytest.raises(LeaseRefused, match=named):
                    client.declare(NAME, shards=4)
                assert client.declaration(NAME).spec is None

        restart_as(quorum, old)
        with blocking.connect(old.endpoint) as client:
            client.declare(NAME, shards=4)
            for arguments in (("declare", NAME, "--duration", "60s"), ("withdraw", NAME)):
                command = [*earlier.command, *arguments, "--endpoints", new.endpoint]
                subprocess.run(command, env=earlier.environment(), check=True, timeout=60)
            assert client.declaration(NAME).spec == Spec(60_000, mode="Paused", shards=4)
            client.declare(NAME, duration="60s")

        # A member that was rolled back still votes for parts.
        restart_as(quorum, old, earlier)
        quorum.nodes[2].kill()
        with blocking.connect(new.endpoint) as client:
            assert client.acquire(f"{NAME}/3", "alice").term == 1


def until_owner_of(sidecar: Sidecar, count: int) -> dict[int, int]:
    """Wait until a sidecar may work on this many shards, and return the term of each."""

    def terms() -> dict[int, int]:
        mine = sidecar.ask("GET", f"/v1/shards/{NAME}").json["mine"]
        return {one["shard"]: one["term"] for one in mine} if len(mine) == count else {}

    return until(f"{sidecar.identity} owns {count} shards", terms)


@pytest.mark.slow
@pytest.mark.parametrize("release", cases(RELEASES[RELEASES.index(V0_11_0) :]), ids=str)
def test_keys_and_shards_keep_their_terms_in_a_rolling_upgrade_and_sidecars_of_both_versions_share(
    release: Release, tmp_path: Path
) -> None:
    old = unpack(release)
    with mixed_quorum(tmp_path, [old] * 3) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        with blocking.connect(quorum.endpoints) as client:
            client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
            client.declare(NAME, shards=4, duration=LONG_LEASE)
        first = shell.sidecar("old", "--locks", "shop/jobs", "--shards", NAME, code=old)
        lock = first.ask("POST", "/v1/locks", '{"name": "jobs/a", "wait": 30}').json
        before = until_owner_of(first, 4)

        for node in quorum.nodes:
            restart_as(quorum, node)
        assert until_owner_of(first, 4) == before
        assert first.ask("POST", f"/v1/locks/{lock['id']}/refresh").status == 200

        second = shell.sidecar("new", "--locks", "shop/jobs", "--shards", NAME, "--app-port", "none")
        kept = until_owner_of(first, 2)
        for shard in before.keys() - kept:
            assert first.ask("POST", f"/v1/leases/queues/release?shard={shard}&term={before[shard]}").status == 200
        assert until_owner_of(second, 2) == {shard: before[shard] + 1 for shard in before.keys() - kept}
        assert second.ask("POST", "/v1/locks", '{"name": "jobs/a"}').json["holder"] == "old"
