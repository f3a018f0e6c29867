"""Disks of release 0.1.1 and later open without data loss. ``record_disks.py`` describes the three snapshots."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from compat.disks import MOMENTS, PORTS, membership, reserved, stored, terms_of, unpack_disks
from compat.jobs import DAY_S, PERIOD_S, call_jobs, records
from compat.mixed import LATEST, mixed_quorum
from compat.promises import PROMISES
from compat.sdk import fields
from compat.shell import Shell
from leaderlease import LeaseRefused, blocking
from leaderlease.wire.session.job_records import STARTS_MAX
from support.nonces import resume_blocking
from support.processes import Quorum
from support.releases import RELEASES, V0_1_1, V0_13_0, Release
from support.waiting import PATIENCE_S


def snapshots(releases: Sequence[Release]) -> list[Any]:
    """Return a case for each snapshot. The newest come first, so that tests of fewer releases share their quorums.

    CI opens a snapshot of every release. ``era`` takes the least time, because its nodes have stopped cleanly.
    """
    return [
        pytest.param(
            (release, moment),
            id=f"{release}-{moment}",
            marks=() if release in (V0_1_1, LATEST) or moment == "era" else pytest.mark.slow,
        )
        for release in reversed(releases)
        for moment in MOMENTS
    ]


class Opened(NamedTuple):
    """A quorum of the current version running on recorded disks.

    Attributes:
        stored: The expected contents of the disks.
        inspected: The output of ``node inspect`` for each disk before the nodes started.
    """

    stored: dict[str, Any]
    inspected: list[Any]
    quorum: Quorum
    client: blocking.Client


@pytest.fixture(scope="module", params=snapshots(RELEASES[1:]))
def opened(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Opened]:
    """One quorum shared by all tests of a snapshot. Only the last two tests in this file modify it."""
    release, moment = request.param
    folder = tmp_path_factory.mktemp("disks")
    unpack_disks(release, folder)
    quorum = mixed_quorum(folder / moment, ports=PORTS, options=MOMENTS[moment])
    inspected = [Shell(folder).json("node", "inspect", node.data) for node in quorum.nodes]
    with reserved(PORTS), quorum, blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
        yield Opened(stored(release)[moment], inspected, quorum, client)


def assert_includes(found: dict[str, Any], expected: dict[str, Any]) -> None:
    assert {key: found[key] for key in expected if key in found} == expected


def test_node_inspect_lists_all_registers_and_reports_no_problems(opened: Opened) -> None:
    for inspected, registers in zip(opened.inspected, opened.stored["registers"], strict=True):
        assert (inspected["format"], inspected["problems"]) == (opened.stored["format"], [])
        assert_includes(terms_of(inspected), registers)
        PROMISES.check_shape(f"cli.node inspect of format {inspected['format']}", inspected)


def test_cluster_identity_membership_and_minimum_term_survive_upgrade(opened: Opened) -> None:
    for endpoint in opened.quorum.endpoints:
        with blocking.connect(endpoint) as client:
            assert_includes(membership(client), opened.stored["membership"])


def test_lease_declarations_and_their_generations_survive_upgrade(opened: Opened) -> None:
    declared = opened.stored["declared"]
    assert set(opened.client.declared()) == {name for name, (spec, _) in declared.items() if spec}
    assert opened.client.carried() == opened.stored.get("carried", [])
    for name, (spec, generation) in declared.items():
        found = opened.client.declaration(name)
        assert found.generation == generation, name
        assert_includes(fields(found.spec) or {}, spec or {})
        if spec and spec.get("shards"):
            with pytest.raises(LeaseRefused):
                opened.client.declare(name, shards=spec["shards"] - 1)


def test_every_held_lease_keeps_its_holder_after_an_upgrade(opened: Opened) -> None:
    for name, (identity, nonce, term) in opened.stored["holders"].items():
        info = opened.client.get(name)
        assert info is not None, name
        assert (info.state, info.term, info.holder.name, info.holder.nonce) == ("held", term, identity, nonce)
        assert not opened.client.try_acquire(name, "bob"), name


@pytest.mark.parametrize("opened", snapshots(RELEASES[RELEASES.index(V0_13_0) :]), indirect=True)
def test_j1_records_of_jobs_survive_an_upgrade_and_still_decide_which_call_runs(opened: Opened, tmp_path: Path) -> None:
    jobs = opened.stored["jobs"]
    for name, record in records(opened.quorum, jobs).items():
        assert_includes(record, jobs[name])

    shell = Shell(tmp_path, opened.quorum.endpoints)
    unfinished = [name for name in jobs if "/unfinished-" in name]
    assert unfinished
    # Each unfinished job has used one of its starts, and no other job may start again.
    assert call_jobs(shell, *[f"{name}=exit" for name in jobs] * STARTS_MAX) == unfinished * (STARTS_MAX - 1)
    assert call_jobs(shell, *[f"{name}=return" for name in jobs], period_s=PERIOD_S + DAY_S) == list(jobs)


def test_quorum_can_grant_leases_and_compact_after_an_upgrade(opened: Opened) -> None:
    client, before = opened.client, opened.stored["membership"]
    for name, (identity, nonce, term) in opened.stored["holders"].items():
        with resume_blocking(client, name, nonce, identity=identity, left_s=PATIENCE_S) as lease:
            assert lease.term == term, name
    for name, term in {"never/held": before["floor"], **opened.stored["terms"]}.items():
        # For a key or a shard, this declares its set, which keeps its kind.
        client.declare("/".join(name.split("/")[:2]), duration="10s", after=client.declaration(name).generation)
        with client.acquire(name, "next", timeout=PATIENCE_S) as lease:
            assert lease.term > term, name
    assert client.quorum.compact(timeout=PATIENCE_S).epoch > before["epoch"]
