"""Scheduled jobs beside 0.12.0, which does not know their records: a rollback, a mixed quorum, and an older one."""

from functools import partial
from pathlib import Path

import leaderlease
from compat.mixed import mixed_quorum, restart_as, stop_cleanly, versions
from compat.shell import Shell
from leaderlease import Client, LeaseRefused, blocking
from leaderlease.client.queries import raise_record, read_record
from leaderlease.node.engine.requests.periods import PERIOD
from leaderlease.wire.session.periods import FAILED, SUCCEEDED, JobRecord
from support.durations import LONG_LEASE
from support.processes import Quorum, wait_connected
from support.refusals import raises, refused
from support.releases import CURRENT, V0_12_0, unpack
from support.waiting import PATIENCE_S

SET = "shop/jobs"
START_S = 1_700_000_000
STEPS = {f"{SET}/report": SUCCEEDED, f"{SET}/import": 2, "shop/backup": FAILED}


async def raise_all(client: Client, steps: dict[str, int]) -> dict[str, JobRecord]:
    ask = partial(raise_record, client, start_s=START_S, timeout_s=PATIENCE_S)
    return {name: await ask(name, step=step) for name, step in steps.items()}


async def read_all(client: Client) -> dict[str, JobRecord]:
    return {name: await read_record(client, name) for name in STEPS}


def declare_set(quorum: Quorum) -> None:
    wait_connected(quorum.nodes)
    with blocking.connect(quorum.endpoints) as client:
        client.declare(SET, keys=True, duration=LONG_LEASE)


def test_j1_records_survive_a_rollback_with_a_compaction_and_new_members_and_another_upgrade(tmp_path: Path) -> None:
    earlier = unpack(V0_12_0)
    with mixed_quorum(tmp_path) as quorum:
        declare_set(quorum)
        written = quorum.ask(partial(raise_all, steps=STEPS))
        assert {name: record.step for name, record in written.items()} == STEPS
        first, *replaced = quorum.nodes

        for node in quorum.nodes:
            restart_as(quorum, node, earlier)
        assert versions(quorum) == [V0_12_0.reported_version] * 3
        spares = [quorum.add(), quorum.add()]
        for spare in spares:
            spare.code = earlier
            quorum.join(spare)
        with blocking.connect(first.endpoint, wait=PATIENCE_S) as client:
            for name in STEPS:
                client.acquire(name, "alice", timeout=PATIENCE_S).release()
            assert client.quorum.compact(timeout=PATIENCE_S).floor > 0
            added, removed = ([node.name for node in nodes] for nodes in (spares, replaced))
            client.quorum.change(add=added, remove=removed, timeout=PATIENCE_S)
        for node in replaced:
            node.kill()
        quorum.wait_ready()

        # Only the members that have never run this version are left, so they must have copied the records.
        stop_cleanly(first)
        for spare in spares:
            stop_cleanly(spare)
            assert {key for key in spare.terms() if key.startswith(PERIOD)} == {PERIOD + name for name in STEPS}
            spare.code = CURRENT
            quorum.launch(spare)
        quorum.wait_ready()
        assert quorum.ask(read_all, 3, 4) == written
        assert quorum.ask(partial(raise_all, steps=dict.fromkeys(STEPS, 1)), 4, 3) == written


def test_job_skips_the_older_nodes_of_a_mixed_quorum_and_they_store_its_record(tmp_path: Path) -> None:
    earlier, name = unpack(V0_12_0), f"{SET}/mixed"
    with mixed_quorum(tmp_path, (earlier, earlier, CURRENT)) as quorum, Shell(tmp_path, quorum.endpoints) as shell:
        declare_set(quorum)

        @leaderlease.once_per("24h", name, endpoints=quorum.endpoints)
        def job() -> int:
            return leaderlease.current_run().period

        periods = [job(), job()]
        ran = shell.run("run", "-q", "--lease", name, "--once-per", "24h", "--", "printenv", "LEASE_PERIOD")
        assert ran.code == 0, ran.err
        started = [*filter(None, periods), *map(int, ran.out.split())]
        assert periods[0] is not None
        assert len(started) == len(set(started)), "only a call after midnight may run the job again"

        # The node that has written the record is gone, and the only one that can answer has never run this version.
        quorum.nodes[2].kill()
        restart_as(quorum, quorum.nodes[0])
        record = quorum.ask(lambda client: read_record(client, name), 0)
        assert record.rank == (started[-1], SUCCEEDED)


def test_job_gets_one_message_from_a_quorum_that_has_only_older_nodes(tmp_path: Path) -> None:
    name, named = "shop/too-old", ("shop/too-old", "0.13.0", "upgrade")
    with mixed_quorum(tmp_path, [unpack(V0_12_0)] * 3) as quorum, Shell(tmp_path, quorum.endpoints) as shell:

        @leaderlease.once_per("24h", name, endpoints=quorum.endpoints)
        def job() -> None:
            raise AssertionError("the job has run")

        with raises(LeaseRefused, *named):
            job()
        ran = shell.run("run", "--lease", name, "--once-per", "24h", "--", "echo", "the job has run")
        refused(ran, LeaseRefused.exit_code, named)
        assert (ran.out, len(ran.err.splitlines())) == ("", 1)
