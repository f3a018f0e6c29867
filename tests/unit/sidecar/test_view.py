"""Tests of the lease status reported to the application (``sidecar/view.py``, ``file.py``).

The status is computed from the clocks on each request and must never overstate the validity.
"""

import contextlib
import json
import threading
import time
from pathlib import Path
from typing import cast

import pytest

from leaderlease.base.background.worker import Worker
from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.clock import Instant
from leaderlease.client.lease import Grant, Keeper
from leaderlease.conventions.sidecar import REASON_CHARS_MAX
from leaderlease.paxos.lease import Holder, validity_ms
from leaderlease.pod.client import Trouble
from leaderlease.pod.state_dir import boot_id
from leaderlease.sidecar.file import FILE_BYTES_MAX, LeaderFile
from leaderlease.sidecar.view import View
from support.hanging import HangingFile
from support.slow_disk import SlowDisk
from support.waiting import PATIENCE_S

NAME, ME = "shop/billing", "pod-a"
STALE_MS = 10_000.0
VALIDITY_MS = int(validity_ms(3_000))


class Told:
    """A lease status view (``View``) with a fake clock that the test advances."""

    def __init__(self) -> None:
        self.now_ms = 1_000.0
        self.step_ms = 0.0
        self.view = View(NAME, ME, STALE_MS, self.clock)

    def clock(self) -> Instant:
        """Advance the clock by ``step_ms`` and return its reading."""
        self.now_ms += self.step_ms
        return Instant(self.now_ms, self.now_ms)

    def hold(self, term: int = 7, duration_ms: int | None = 3_000) -> None:
        """Give the view a newly granted lease, as the SDK would."""
        campaign = Campaign(NAME, Holder(ME, "", "a" * 32), duration_ms, True, 500)
        campaign.believe(1, self.clock())
        campaign.term, campaign.phase = term, Phase.HELD
        self.view.lease = Grant(campaign, cast(Keeper, None), self.clock).lease
        self.view.observe(ME, term)


def test_h32_sidecar_stops_reporting_leadership_as_soon_as_the_lease_expires() -> None:
    """After a process pause, the validity can expire before any loss event is handled (R6)."""
    told = Told()
    told.hold()
    document = told.view.document()
    assert (document.is_leader, document.token, document.remaining_ms) == (True, 7, VALIDITY_MS)
    told.now_ms += VALIDITY_MS + 1
    document = told.view.document()
    assert not told.view.is_leader()
    assert (document.is_leader, document.token, document.remaining_ms) == (False, None, 0)


def test_h23_sidecar_does_not_report_leadership_while_stepping_down() -> None:
    """The sidecar still holds the lease, so that no other candidate leads while the application stops (R6)."""
    told = Told()
    told.hold()
    told.view.is_stepping_down = True
    document = told.view.document()
    assert (document.is_leader, document.token, document.remaining_ms) == (False, None, 0)
    assert document.term == 7


def test_name_is_that_of_the_sidecar_only_while_it_leads(tmp_path: Path) -> None:
    """Programs for the leader-elector sidecar work while ``name`` is their own."""
    told = Told()
    own = told.view.identity

    def named() -> tuple[str, str, str]:
        document = told.view.document()
        return document.name, _file(told, tmp_path / "leader.json")["name"], document.leader

    told.view.confirm("pod-b", 5, told.clock())
    assert named() == ("pod-b", "pod-b", "pod-b")
    told.view.confirm(own, 6, told.clock())  # an earlier process, or another one with the same identity
    assert named() == ("", "", own)
    told.hold()
    assert named() == (own, own, own)
    told.view.is_stepping_down = True
    assert named() == ("", "", own)


def test_standby_reports_no_fencing_token() -> None:
    """The leader and term shown by a standby are only hints and must not be used for writes (R7)."""
    told = Told()
    told.view.confirm("pod-b", 9, told.clock())
    document = told.view.document()
    assert (document.leader, document.term, document.token, document.is_leader) == ("pod-b", 9, None, False)


def test_leader_reports_its_own_fencing_token_even_after_it_observes_a_later_term() -> None:
    """A process may write only under the term that it was granted (R7)."""
    told = Told()
    told.hold(7)
    told.view.observe("pod-b", 8)
    document = told.view.document()
    assert (document.leader, document.term, document.token) == (ME, 7, 7)
    told.view.is_stepping_down = True
    assert (told.view.document().leader, told.view.document().term) == ("pod-b", 8)


def test_h21_leader_status_becomes_stale_without_a_recent_quorum_read() -> None:
    """The age is measured from when the quorum read was sent, not from when the reply arrived."""
    told = Told()
    assert told.view.document().is_stale
    asked = told.clock()
    told.now_ms += 4_000
    assert told.view.confirm("pod-b", 9, asked)
    told.now_ms += STALE_MS - 4_000
    document = told.view.document()
    assert (document.leader, document.is_stale, document.age_ms) == ("pod-b", False, int(STALE_MS))
    assert not told.view.is_stale()
    told.now_ms += 1
    document = told.view.document()
    assert (document.leader, document.is_stale, told.view.is_stale()) == ("", True, True)
    assert (document.name, document.term) == ("", 9)
    assert not told.view.confirm("pod-b", 9, told.clock()), "the leader has not changed"
    assert told.view.document().age_ms == 0


def test_h21_leader_status_is_reported_as_stale_after_it_is_invalidated() -> None:
    """After the sidecar loses its lease, the results of earlier quorum reads are out of date."""
    told = Told()
    told.view.confirm("pod-b", 9, told.clock())
    told.view.doubt()
    document = told.view.document()
    assert (document.is_stale, document.age_ms, document.as_of) == (True, None, "")


def test_leader_reports_time_since_last_renewal() -> None:
    told = Told()
    told.hold()
    told.now_ms += 700
    assert told.view.document().age_ms == 700


def test_leader_does_not_report_the_error_of_a_read_from_before_its_election() -> None:
    told = Told()
    told.view.trouble = Trouble("CannotConnect", "could not connect")
    assert (told.view.document().cause, told.view.document().reason) == told.view.trouble
    told.hold()
    assert (told.view.document().cause, told.view.document().reason) == ("", "")


def test_long_reason_is_truncated() -> None:
    """The reason can contain the output of a health check."""
    told = Told()
    told.view.reason = "x" * 10_000
    assert len(told.view.document().reason) == REASON_CHARS_MAX


def _file(told: Told, path: Path) -> dict[str, object]:
    told.view.state = "leading"
    LeaderFile(path, [told.view], told.clock).write()
    content: dict[str, object] = json.loads(path.read_text())
    return content


def test_h31_deadline_in_leader_file_is_never_later_than_lease_expiry(tmp_path: Path) -> None:
    """The clock is read before the remaining time, so a delay between the two only makes the deadline earlier (R6)."""
    told = Told()
    told.hold()
    ends_ms = told.now_ms + VALIDITY_MS
    told.step_ms = 5.0
    content = _file(told, tmp_path / "leader.json")
    assert content["boot_id"] == boot_id()
    assert isinstance(content["valid_until_boottime_ms"], int)
    assert content["valid_until_boottime_ms"] < ends_ms


def test_h23_leader_file_has_no_deadline_while_the_sidecar_is_stepping_down(tmp_path: Path) -> None:
    told = Told()
    told.hold()
    told.view.is_stepping_down = True
    content = _file(told, tmp_path / "leader.json")
    assert (content["is_leader"], content["valid_until_boottime_ms"]) == (False, None)
    LeaderFile(tmp_path / "leader.json", [told.view], told.clock).remove()
    assert not (tmp_path / "leader.json").exists()


def test_lease_that_was_never_held_has_term_zero_and_no_leader() -> None:
    """The status is not stale, because it comes from a quorum read."""
    told = Told()
    assert not told.view.confirm("", 0, told.clock())
    document = told.view.document()
    assert (document.lease, document.identity, document.state, document.reason) == (NAME, ME, "starting", "")
    assert (document.leader, document.term, document.is_stale) == ("", 0, False)


def test_h21_leader_status_becomes_stale_exactly_when_the_held_lease_expires() -> None:
    told = Told()
    told.hold()
    told.now_ms += validity_ms(3_000) - 0.5
    assert (told.view.is_leader(), told.view.age_ms()) == (True, pytest.approx(validity_ms(3_000) - 0.5))
    told.now_ms += 1
    assert (told.view.is_stale(), told.view.document().leader) == (True, "")


def test_leader_file_for_permanent_lock_has_no_deadline_and_does_not_become_stale(tmp_path: Path) -> None:
    """A permanent lock needs no renewal, so ``age_ms`` stays 0."""
    told = Told()
    told.hold(duration_ms=None)
    told.now_ms += 2 * STALE_MS
    content = _file(told, tmp_path / "leader.json")
    assert [content[key] for key in ("token", "remaining_ms", "valid_until_boottime_ms", "age_ms")] == [
        7,
        None,
        None,
        0,
    ]


def test_time_of_the_last_quorum_read_is_reported_in_utc_with_milliseconds(monkeypatch: pytest.MonkeyPatch) -> None:
    told = Told()
    told.view.confirm("pod-b", 9, told.clock())
    told.now_ms += 5_250
    monkeypatch.setattr(time, "time", lambda: 86_470.0)
    assert told.view.document().as_of == "1970-01-02T00:01:04.750Z"


def test_leader_file_reports_lease_expiry_both_at_top_level_and_per_lease(tmp_path: Path) -> None:
    """The keys under ``leases`` do not include the namespace."""
    told = Told()
    told.hold()
    content = _file(told, tmp_path / "leader.json")
    assert content.pop("leases") == {"billing": content}
    assert content["valid_until_boottime_ms"] == told.now_ms + VALIDITY_MS


def test_file_write_failure_is_logged_once_per_outage(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Removing a file that does not exist must not be logged as a failure."""
    told, folder = Told(), tmp_path / "missing"
    told.view.state = "waiting"
    file = LeaderFile(folder / "leader.json", [told.view], told.clock)
    for outage in (1, 2):
        for _ in range(3):
            file.write()
        file.remove()
        assert caplog.text.count("--file") == outage
        folder.mkdir()
        file.write()
        folder.rename(tmp_path / str(outage))


def _break_writes(path: Path) -> None:
    path.with_name(f".{path.name}.tmp").mkdir()


def test_unwritable_leader_file_is_removed_when_leadership_ends(tmp_path: Path) -> None:
    told, path = Told(), tmp_path / "leader.json"
    told.hold(1)
    told.view.state = "leading"
    file = LeaderFile(path, [told.view], told.clock)
    file.write()
    _break_writes(path)
    file.write()
    assert (path.exists(), file.reports(told.view)) == (True, True)
    told.view.is_stepping_down = True
    file.write()
    assert (path.exists(), file.reports(told.view)) == (False, False)


def test_h23_leader_file_that_cannot_be_removed_is_assumed_to_still_claim_leadership(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    told, path = Told(), tmp_path / "leader.json"
    told.hold()
    _file(told, path)
    file = LeaderFile(path, [told.view], told.clock)
    path.unlink()
    path.mkdir()
    file.remove()
    assert (file.reports(told.view), str(path) in caplog.text) == (True, True)
    path.rmdir()
    file.remove()
    assert not file.reports(told.view)


def test_restarted_sidecar_ignores_an_oversized_leader_file(
    tmp_path: Path,
) -> None:
    told, path = Told(), tmp_path / "leader.json"
    told.hold()
    path.write_text(" " * FILE_BYTES_MAX + json.dumps(_file(told, path)))
    assert not any(LeaderFile(one, [told.view], told.clock).reports(told.view) for one in (path, None))


def test_writes_to_the_leader_file_are_coalesced_while_the_disk_is_stalled(tmp_path: Path) -> None:
    told, disk = Told(), SlowDisk()
    told.view.state = "waiting"
    file = LeaderFile(tmp_path / "leader.json", [told.view], told.clock, disk)
    with disk.stalled():
        file.write()
        file.remove()
        assert disk.backlog == 2


def test_restarted_sidecar_preserves_the_leader_file_while_it_resumes_the_lease(tmp_path: Path) -> None:
    """When the term ends, the leader file must be updated even if the sidecar is still resuming another lease."""
    before, path = Told(), tmp_path / "leader.json"
    before.hold()
    _file(before, path)
    view, other = Told().view, View("shop/other", ME, STALE_MS, before.clock)
    file = LeaderFile(path, [view, other], before.clock)
    file.write()
    assert (json.loads(path.read_text())["is_leader"], file.reports(view)) == (True, True)
    view.state = "waiting"
    file.write()
    assert (json.loads(path.read_text())["is_leader"], file.reports(view)) == (False, False)


def test_h23_deadline_counts_as_published_while_file_write_is_pending(tmp_path: Path) -> None:
    """No file exists yet, and the sidecar stops leading before the write completes."""
    told, worker, go = Told(), Worker("test", 0), threading.Event()
    told.hold()
    told.view.state = "leading"
    file = LeaderFile(tmp_path / "leader.json", [told.view], told.clock, worker)
    published = (True, told.now_ms + VALIDITY_MS)
    with contextlib.closing(HangingFile(tmp_path / ".leader.json.tmp")) as hanging:
        worker.submit(go.wait)
        file.write()
        assert (file.reports(told.view), file.deadline_ms(told.view)) == published
        go.set()
        hanging.until_hanging()
        told.view.is_stepping_down = True
        file.write()
        assert (file.reports(told.view), file.deadline_ms(told.view)) == published
    assert worker.join(PATIENCE_S)
    assert (file.reports(told.view), file.deadline_ms(told.view)) == (False, 0)
    assert not json.loads((tmp_path / "leader.json").read_text())["is_leader"]


def test_view_ignores_updates_from_older_terms() -> None:
    told = Told()
    view = told.view
    view.confirm("new", 5, told.clock())
    told.now_ms += 9_000
    assert not view.confirm("old", 4, told.clock())
    assert not view.observe("old", 4)
    assert (view.document().leader, view.document().age_ms) == ("new", 9_000)


def test_each_leader_change_is_counted_once() -> None:
    """The counter increases when a new leader is observed, not when the lease becomes vacant."""
    view = Told().view
    for leader, term in (("a", 1), ("a", 1), ("", 1), ("b", 2), ("", 2), ("a", 3)):
        view.observe(leader, term)
    assert view.changes == 3
    view.observe("b", 4)
    view.observe("", 5)
    assert view.changes == 4
    view.observe("c", 5)
    assert view.changes == 5
