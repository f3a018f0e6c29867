"""Keys and shards during an upgrade from the latest release, and a set whose quorum has lost a member."""

from pathlib import Path

from compat.mixed import LATEST, mixed_quorum, restart_as, stop_cleanly
from compat.shell import Shell
from leaderlease import blocking
from support.durations import LONG_LEASE
from support.releases import unpack
from support.sidecars import Sidecar
from support.waiting import PATIENCE_S, until

NAME = "shop/queues"


def test_set_is_declared_while_a_member_has_been_down_since_the_others_started(tmp_path: Path) -> None:
    with mixed_quorum(tmp_path) as quorum:
        for node in quorum.nodes:
            stop_cleanly(node)
        for node in quorum.nodes[:2]:
            quorum.launch(node)
        quorum.wait_ready()
        with blocking.connect(quorum.endpoints[:2], timeout=PATIENCE_S) as client:
            client.declare(NAME, shards=4)
            assert client.declaration(NAME).spec.shards == 4


def until_owner_of(sidecar: Sidecar, count: int) -> dict[int, int]:
    """Wait until a sidecar may work on this many shards, and return the term of each."""

    def terms() -> dict[int, int]:
        mine = sidecar.ask("GET", f"/v1/shards/{NAME}").json["mine"]
        return {one["shard"]: one["term"] for one in mine} if len(mine) == count else {}

    return until(f"{sidecar.identity} owns {count} shards", terms)


def test_keys_and_shards_keep_their_terms_in_a_rolling_upgrade_and_sidecars_of_both_versions_share(
    tmp_path: Path,
) -> None:
    old = unpack(LATEST)
    with mixed_quorum(tmp_path, [old] * 3) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        with blocking.connect(quorum.endpoints) as client:
            client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
            client.declare(NAME, shards=4, duration=LONG_LEASE)
        first = shell.sidecar("old", "--locks", "shop/jobs", "--shards", NAME, "--app-port", "none", code=old)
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
