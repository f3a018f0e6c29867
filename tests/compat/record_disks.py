"""Runs a quorum of the current version and takes three snapshots of its disks while leases, keys and shards are held.

plain      the quorum as it was bootstrapped; killed
compacted  after a lost member was replaced, and a compaction; killed
era        after two disks were lost, a new era, a replacement and a compaction; stopped cleanly

Each snapshot also has the records of scheduled jobs, with every kind of result.
"""

import json
import shutil
import tarfile
import tempfile
import time
import uuid
from pathlib import Path
from typing import Any

from compat.disks import MOMENTS, PORTS, membership, reserved, terms_of
from compat.jobs import DAY_S, PERIOD_S, call_jobs, records
from compat.mixed import mixed_quorum, stop_cleanly
from compat.sdk import KEYS, fields
from compat.shell import Shell
from leaderlease import blocking
from leaderlease.wire.session.job_records import STARTS_MAX
from leaderlease.wire.spec import Spec
from support.endpoints import declare
from support.processes import Node, Quorum
from support.waiting import PATIENCE_S

DECLARATIONS = 40
DISK_TIMEOUT = ("--disk-timeout", "5s")
"""A node that opens the disk of a killed node waits twice this time, and so does each test."""
TEXT_KEYS = ("ann@example.org", "/var/data/a b.csv", "東京", "k" * 129)
"""Keys that are stored under another name. ``disk.json`` has the text, so a later version must find the same name."""
SETTLE_S = 3.0
"""The time to wait for nodes to persist lease releases and for short leases to expire. Neither can be polled."""


def declaration(number: int) -> dict[str, Any]:
    """Return keyword arguments for ``declare``. Consecutive numbers produce different lease declarations."""
    duration = ("3s", "750ms", "never", "1m30s", "1h")[number % 5]
    arguments: dict[str, Any] = {
        "duration": duration,
        "lock_delay": (0, "1s", 0, "15s")[number % 4],
        "mode": ("Active", "Active", "Paused", "Active", "ObserveOnly", "Active", "Active")[number % 7],
        "preference": ("None", "Priority", "Ordinal", "NewestReplicaSet")[number % 4],
        "no_failback": "10m" if number % 4 else 0,
        "source": "kubernetes" if number % 2 else "",
    }
    if number % 3 == 0:
        arguments["identities"] = ("alice", f"pod-{number}")
    if number % 6 == 0 and duration != "never":
        arguments.update(renew_deadline="500ms", retry_period="100ms")
    if number % 11 == 0:
        arguments["service_accounts"] = ("billing",)
    if number % 13 == 0:
        arguments["pods"] = (f"uid-{number}", "uid-x")
    elif number % 17 == 0:
        arguments["pods"] = ()
    return arguments


class History:
    """Runs lease operations on a quorum, and tracks the terms and holders that its disk snapshots should contain."""

    def __init__(self, quorum: Quorum, shell: Shell, copies: Path) -> None:
        self.quorum = quorum
        self.shell = shell
        self.copies = copies
        self.terms: dict[str, int] = {}
        self.holders: dict[str, tuple[str, str, int]] = {}
        self.jobs: list[str] = []

    def use(self, name: str, *, times: int, duration: str = "1s") -> None:
        """Acquire and release a lease."""
        with blocking.connect(self.quorum.endpoints) as client:
            for _ in range(times):
                with client.acquire(name, "alice", duration=duration, timeout=PATIENCE_S) as lease:
                    self.terms[name] = lease.term

    def hold(self, name: str, identity: str, *, duration: str) -> None:
        """Acquire a lease in a subprocess, and kill the subprocess so that the lease is never released."""
        holder = self.shell.hold(name, "--identity", identity, "--duration", duration)
        info = self.shell.json("get", name)
        holder.kill()
        self.holders[name] = (identity, info["holder"]["nonce"], info["term"])
        self.terms[name] = info["term"]

    def fill(self) -> None:
        """Populate the quorum with declared, held, released, revoked and withdrawn leases."""
        with blocking.connect(self.quorum.endpoints) as client:
            for number in range(DECLARATIONS):
                # A declaration that pauses the lease, or excludes alice, may have survived a recovery.
                client.withdraw(f"fleet/item-{number:03}")
                self.use(f"fleet/item-{number:03}", times=number % 4)
                client.declare(f"fleet/item-{number:03}", **declaration(number))
            self.use("loose/busy", times=25)
            client.declare("fleet/removed", duration="5s")
            client.withdraw("fleet/removed")
            client.declare("locks/migration", duration="never", identities=["alice", "bob"])
            client.declare("fleet/sealed", duration="3s")
            declare(self.quorum.endpoints, "fleet/sealed", Spec(16_000, replaces="kube-system/my.controller"))
            client.set_keys("https://issuer", "leaderlease", KEYS)
            for name, identity in (("migration", "alice"), ("backup", "Zoë 東京"), ("revoked", "eve")):
                self.hold(f"locks/{name}", identity, duration="never")
            _, _, term = self.holders.pop("locks/revoked")
            client.revoke("locks/revoked", term)

    def fill_sets(self) -> None:
        """Declare sets of keys and of shards, use some of their parts, and withdraw one set of each kind."""
        with blocking.connect(self.quorum.endpoints) as client:
            client.declare("sets/jobs", keys=True, duration="1h")
            client.declare("sets/queues", shards=16, duration="1h", lock_delay="1s")
            client.declare("sets/paused", keys=True, mode="Paused", identities=["alice"], service_accounts=["billing"])
            client.declare("sets/largest", shards=256, pods=["uid-x"])
            client.declare("sets/removed", keys=True)
            client.declare("sets/retired", shards=2, mode="Active")
            for times, part in enumerate(("jobs/Report_4.2:a-b", f"jobs/{'k' * 128}", "queues/15", "retired/1"), 1):
                self.use(f"sets/{part}", times=times)
            client.withdraw("sets/removed")
            client.withdraw("sets/retired")

    def use_parts(self, moment: str) -> None:
        """Leave a key, a shard and a seat held, and one of each vacant. Every snapshot has its own."""
        number = list(MOMENTS).index(moment)
        for held in (f"jobs/held-{moment}", f"queues/{number}", f"queues/seat-{number}"):
            self.use(f"sets/{held}", times=1)
            self.hold(f"sets/{held}", "erin", duration="1h")
        for vacant in (f"jobs/vacant-{moment}", f"queues/{10 + number}", f"queues/seat-{10 + number}"):
            self.use(f"sets/{vacant}", times=3)
        for key in TEXT_KEYS:
            self.hold(f"sets/jobs/{key}-held-{moment}", "erin", duration="1h")
            self.use(f"sets/jobs/{key}-vacant-{moment}", times=2)

    def run_jobs(self, moment: str) -> None:
        """Leave jobs that have succeeded, have failed after a success, are unfinished, and have no start left."""
        succeeded, failed, unfinished, exhausted = (
            f"sets/jobs/{result}-{moment}" for result in ("succeeded", "failed", "unfinished", "exhausted")
        )
        undeclared = f"loose/succeeded-{moment}"
        assert call_jobs(self.shell, f"{failed}=return", period_s=PERIOD_S - DAY_S) == [failed]
        calls = [f"{succeeded}=return", f"{undeclared}=return", f"{failed}=raise", f"{unfinished}=exit"]
        calls += [f"{exhausted}=exit"] * STARTS_MAX
        assert len(call_jobs(self.shell, *calls)) == len(calls)
        self.jobs += [succeeded, undeclared, failed, unfinished, exhausted]

    def replace_and_compact(self, node: Node) -> None:
        """Delete a member's disk, replace the member, and then compact the quorum."""
        self.quorum.join(node)
        with blocking.connect(self.quorum.nodes[0].endpoint) as client:
            client.quorum.replace(node.name)
            self.quorum.wait_ready()
            time.sleep(SETTLE_S)
            client.quorum.compact(above=client.quorum.members().floor + 1_000)
            assert client.get("loose/busy") is None

    def begin_era(self) -> None:
        """Delete the disks of two nodes, and recover the quorum with ``--era 1``."""
        with blocking.connect(self.quorum.endpoints) as client:
            client.declare("fleet/carried", duration="1s")
            for name, (_, nonce, _) in self.holders.items():
                if name.startswith(("leases/", "sets/")):
                    client.release_for(name, nonce)
        time.sleep(SETTLE_S)
        survivor, *lost = self.quorum.nodes
        for node in lost:
            node.lose_disk()
        survivor.kill()
        self.holders.clear()
        self.jobs.clear()
        self.quorum.options = (*MOMENTS["era"], "--longest-grant", "2s", "--locks-ended")
        self.quorum.start()
        self.quorum.options = MOMENTS["era"]

    def copy(self, moment: str, *, is_killed: bool) -> dict[str, Any]:
        """Stop the nodes, copy their disks, and return the expected contents."""
        self.hold(f"locks/{moment}", "carol", duration="never")
        self.hold(f"leases/{moment}", "dora", duration="1h")
        # A version that forgets this release makes the next holder wait for an hour.
        self.use(f"released/{moment}", times=2, duration="1h")
        self.use_parts(moment)
        self.run_jobs(moment)
        jobs = records(self.quorum, self.jobs)
        with blocking.connect(self.quorum.endpoints) as client:
            names = (*client.declared(), "fleet/removed", "sets/removed")
            declared = {name: fields(client.declaration(name)) for name in names}
            members, carried = membership(client), client.carried()
        time.sleep(SETTLE_S)
        end = Node.kill if is_killed else stop_cleanly
        for node in self.quorum.nodes:
            end(node)

        target = self.copies / moment
        shutil.copytree(self.quorum.folder, target, ignore=shutil.ignore_patterns("*.toml", "*.log"))
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        for mark in target.rglob("leaderlease.open"):
            # Replace the boot ID so that every machine, including this one, treats the disks as from an earlier boot.
            mark.write_text(mark.read_text().replace(boot_id, str(uuid.UUID(int=0))))
        inspected = [self.shell.json("node", "inspect", target / node.name) for node in self.quorum.nodes]
        (disk_format,) = {disk["format"] for disk in inspected}
        return {
            "format": disk_format,
            "registers": [_granted(disk) for disk in inspected],
            "membership": members,
            "declared": declared,
            "carried": carried,
            "terms": dict(self.terms),
            "holders": dict(self.holders),
            "jobs": jobs,
        }


def _granted(inspected: dict[str, Any]) -> dict[str, int]:
    """Return the terms of the leases and declarations. A later version may store other registers differently."""
    terms = terms_of(inspected)
    return {name: term for name, term in terms.items() if term and name.startswith(("lease ", "declaration "))}


def _anonymous(info: tarfile.TarInfo) -> tarfile.TarInfo:
    info.uid = info.gid = info.mtime = 0
    info.uname = info.gname = ""
    return info


def record_disks(folder: Path) -> None:
    """Write ``disk.tar.xz`` and ``disk.json`` into a folder."""
    with tempfile.TemporaryDirectory() as scratch, reserved(PORTS):
        home = Path(scratch)
        with (
            mixed_quorum(home / "live", ports=PORTS, options=DISK_TIMEOUT) as quorum,
            Shell(home, quorum.endpoints) as shell,
        ):
            history = History(quorum, shell, home / "copies")
            history.fill()
            history.fill_sets()
            stored = {"plain": history.copy("plain", is_killed=True)}

            quorum.start()
            history.replace_and_compact(quorum.nodes[2])
            stored["compacted"] = history.copy("compacted", is_killed=True)

            quorum.start()
            history.begin_era()
            history.fill()
            history.fill_sets()
            history.replace_and_compact(quorum.nodes[1])
            stored["era"] = history.copy("era", is_killed=False)
        with tarfile.open(folder / "disk.tar.xz", "w:xz", preset=9) as archive:
            for moment in MOMENTS:
                archive.add(history.copies / moment, moment, filter=_anonymous)
    (folder / "disk.json").write_text(json.dumps(stored, sort_keys=True, separators=(",", ":")) + "\n")
