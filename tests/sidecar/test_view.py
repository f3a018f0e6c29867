"""What an application is told (``sidecar/view.py``, ``file.py``): computed from clocks when it asks, never too much."""

import contextlib
import json
import threading
import time
from pathlib import Path
from typing import cast

import pytest

from leaderlease.background.worker import Worker
from leaderlease.client.core.campaign import Campaign, Phase
from leaderlease.client.core.clock import Instant
from leaderlease.client.lease import Lease
from leaderlease.client.sdk import Client
from leaderlease.paxos.lease import Holder, validity_ms
from leaderlease.sidecar.file import LeaderFile
from leaderlease.sidecar.identity import boot_id
from leaderlease.sidecar.view import REASON_CHARS_MAX, View
from support.hanging import HangingFile
from support.waiting import PATIENCE_S

NAME, ME = "shop/billing", "pod-a"
STALE_MS = 10_000.0
VALIDITY_MS = int(validity_ms(3_000))


class Told:
    """A view under a clock that a test moves."""

    def __init__(self) -> None:
        self.now_ms = 1_000.0
        self.step_ms = 0.0
        self.view = View(NAME, ME, STALE_MS, self.clock)

    def clock(self) -> Instant:
        """Read, and let some time pass with each reading if the test wants that."""
        self.now_ms += self.step_ms
        return Instant(self.now_ms, self.now_ms)

    def hold(self, term: int = 7, duration_ms: int | None = 3_000) -> None:
        """Hold the lease from now on, as the SDK would have it."""
        campaign = Campaign(NAME, Holder(ME, "", "a" * 32), duration_ms, True, 500)
        campaign.believe(1, self.clock())
        campaign.term, campaign.phase = term, Phase.HELD
        self.view.lease = Lease(campaign, cast(Client, None), self.clock)
        self.view.observe(ME, term)


def test_h32_a_leader_whose_time_has_run_out_does_not_lead_though_nobody_said_so() -> None:
    """R6: the process was stopped, and no event has arrived yet: neither token nor time is left."""
    told = Told()
    told.hold()
    document = told.view.document()
    assert (document.is_leader, document.token, document.remaining_ms) == (True, 7, VALIDITY_MS)
    told.now_ms += VALIDITY_MS + 1
    document = told.view.document()
    assert not told.view.is_leader()
    assert (document.is_leader, document.token, document.remaining_ms) == (False, None, 0)


def test_h23_who_steps_down_does_not_lead_any_more_though_it_still_holds() -> None:
    """R6: the lease is kept so that nobody else leads while the work ends."""
    told = Told()
    told.hold()
    told.view.is_stepping_down = True
    document = told.view.document()
    assert (document.is_leader, document.token, document.remaining_ms) == (False, None, 0)
    assert document.term == 7


def test_a_token_is_for_its_holder_only() -> None:
    """R7: who else leads, and under which term, is a hint; it is nothing to write with."""
    told = Told()
    told.view.confirm("pod-b", 9, told.clock())
    document = told.view.document()
    assert (document.leader, document.term, document.token, document.is_leader) == ("pod-b", 9, None, False)


def test_the_token_of_a_leader_is_that_of_its_lease() -> None:
    """R7: whatever was heard of a later term meanwhile: this process works under its own."""
    told = Told()
    told.hold(7)
    told.view.observe("pod-b", 8)
    document = told.view.document()
    assert (document.leader, document.term, document.token) == (ME, 7, 7)
    told.view.is_stepping_down = True
    assert (told.view.document().leader, told.view.document().term) == ("pod-b", 8)


def test_h21_what_nobody_has_confirmed_for_long_is_no_answer() -> None:
    """It counts from the question to the majority, not from the answer; then nobody is named any more."""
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


def test_h21_a_doubt_ends_what_was_confirmed() -> None:
    """This process lost the lease; what a majority said before that says nothing about now."""
    told = Told()
    told.view.confirm("pod-b", 9, told.clock())
    told.view.doubt()
    document = told.view.document()
    assert (document.is_stale, document.age_ms, document.as_of) == (True, None, "")


def test_the_age_of_what_a_leader_says_is_that_of_its_last_renewal() -> None:
    """A majority confirmed it then, and not when somebody asks."""
    told = Told()
    told.hold()
    told.now_ms += 700
    assert told.view.document().age_ms == 700


def test_a_reason_is_bounded() -> None:
    """It may come from a check's output."""
    told = Told()
    told.view.reason = "x" * 10_000
    assert len(told.view.document().reason) == REASON_CHARS_MAX


def _file(told: Told, path: Path) -> dict[str, object]:
    told.view.state = "leading"
    LeaderFile(path, [told.view], told.clock).write()
    content: dict[str, object] = json.loads(path.read_text())
    return content


def test_h31_the_file_names_a_deadline_that_is_never_too_late(tmp_path: Path) -> None:
    """R6: the clock is read before the validity is computed, so time that passes in between shortens it."""
    told = Told()
    told.hold()
    ends_ms = told.now_ms + VALIDITY_MS
    told.step_ms = 5.0
    content = _file(told, tmp_path / "leader.json")
    assert content["boot_id"] == boot_id()
    assert isinstance(content["valid_until_boottime_ms"], int)
    assert content["valid_until_boottime_ms"] < ends_ms


def test_the_file_of_who_does_not_lead_names_no_deadline_and_goes_with_the_sidecar(tmp_path: Path) -> None:
    """H23: not while it steps down either; and a file that nobody keeps up to date is removed."""
    told = Told()
    told.hold()
    told.view.is_stepping_down = True
    content = _file(told, tmp_path / "leader.json")
    assert (content["is_leader"], content["valid_until_boottime_ms"]) == (False, None)
    LeaderFile(tmp_path / "leader.json", [told.view], told.clock).remove()
    assert not (tmp_path / "leader.json").exists()


def test_a_new_view_knows_no_leader_and_no_term() -> None:
    """A majority can confirm that nobody has ever held the lease."""
    told = Told()
    assert not told.view.confirm("", 0, told.clock())
    document = told.view.document()
    assert (document.lease, document.identity, document.state, document.reason) == (NAME, ME, "starting", "")
    assert (document.leader, document.term, document.is_stale) == ("", 0, False)


def test_h21_a_lease_confirms_its_holder_exactly_while_it_is_valid() -> None:
    """Afterwards the sidecar does not name itself as the leader."""
    told = Told()
    told.hold()
    told.now_ms += validity_ms(3_000) - 0.5
    assert (told.view.is_leader(), told.view.age_ms()) == (True, pytest.approx(validity_ms(3_000) - 0.5))
    told.now_ms += 1
    assert (told.view.is_stale(), told.view.document().leader) == (True, "")


def test_a_permanent_lock_has_no_deadline_and_no_age(tmp_path: Path) -> None:
    """It needs no renewal."""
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


def test_as_of_is_the_time_of_the_confirmation_in_utc(monkeypatch: pytest.MonkeyPatch) -> None:
    """It has milliseconds."""
    told = Told()
    told.view.confirm("pod-b", 9, told.clock())
    told.now_ms += 5_250
    monkeypatch.setattr(time, "time", lambda: 86_470.0)
    assert told.view.document().as_of == "1970-01-02T00:01:04.750Z"


def test_the_file_has_the_whole_validity_at_the_top_and_under_the_name_of_the_lease(tmp_path: Path) -> None:
    """That name has no namespace."""
    told = Told()
    told.hold()
    content = _file(told, tmp_path / "leader.json")
    assert content.pop("leases") == {"billing": content}
    assert content["valid_until_boottime_ms"] == told.now_ms + VALIDITY_MS


def test_a_file_that_cannot_be_written_is_logged_once_per_outage(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Removing a file that does not exist is no failure."""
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


def test_a_file_that_cannot_be_replaced_stays_only_while_its_term_leads(tmp_path: Path) -> None:
    told, path = Told(), tmp_path / "leader.json"
    told.hold()
    told.view.state = "leading"
    file = LeaderFile(path, [told.view], told.clock)
    file.write()
    _break_writes(path)
    file.write()
    assert (path.exists(), file.reports(told.view)) == (True, True)
    told.view.is_stepping_down = True
    file.write()
    assert (path.exists(), file.reports(told.view)) == (False, False)


def test_the_file_of_the_previous_process_stays_until_a_term_in_it_ends(tmp_path: Path) -> None:
    """Another lease of the sidecar is still being resumed all the while."""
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


def test_h23_a_write_counts_as_published_while_it_waits_and_while_it_is_under_way(tmp_path: Path) -> None:
    """No file exists yet, and the sidecar stops leading before the write ends."""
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


def test_older_terms_change_nothing() -> None:
    """What arrives late, of a term that is over, is neither a leader nor a confirmation."""
    told = Told()
    view = told.view
    view.confirm("new", 5, told.clock())
    told.now_ms += 9_000
    assert not view.confirm("old", 4, told.clock())
    assert not view.observe("old", 4)
    assert (view.document().leader, view.document().age_ms) == ("new", 9_000)


def test_changes_of_the_leader_are_counted_once() -> None:
    """The end of a term is no change of the leader; the next one is."""
    view = Told().view
    for leader, term in (("a", 1), ("a", 1), ("", 1), ("b", 2), ("", 2), ("a", 3)):
        view.observe(leader, term)
    assert view.changes == 3
    view.observe("b", 4)
    view.observe("", 5)
    assert view.changes == 4
    view.observe("c", 5)
    assert view.changes == 5
