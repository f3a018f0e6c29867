"""Locks by key, and semaphores."""

import signal

import pytest

from integration.clients.lab import Lab, now_ms
from support.durations import SHORT_LEASE

KEY = 'ann+"a\\b" müller@example.org/1'


def test_one_long_step_keeps_its_lock_and_the_waiter_begins_after_it(lab: Lab) -> None:
    """Both the step and the wait are longer than any deadline."""
    lab.declare(keys=True)
    sidecar = lab.sidecar("--max-remaining", "2s", kind="locks")
    first = lab.start(sidecar, "lock", name=f"{lab.name}/{KEY}")
    first.until("start")
    second = lab.start(sidecar, "lock", name=f"{lab.name}/{KEY}", fails=True)
    lab.until("the second waits", lambda: lab.client.get(f"{lab.full_name}/{KEY}").candidates)
    assert lab.start(sidecar, "lock", name=f"{lab.name}/{KEY}", wait_ms=0).error() == "locked"
    last_deadline_ms = now_ms() + 2_000
    lab.until("the deadlines of both requests have passed", lambda: now_ms() > last_deadline_ms)
    first.finish()
    assert (first.error(), first.events("cancelled")) == (None, [])
    assert first.until("end")["at_ms"] < second.until("start")["at_ms"]
    second.finish()
    assert (second.error(), lab.holder(KEY)) == ("failed", "")


def test_frozen_sidecar_cancels_the_work_before_a_rival_begins_and_the_call_reports_the_loss(lab: Lab) -> None:
    lab.declare(SHORT_LEASE, keys=True)
    sidecar = lab.sidecar(kind="locks")
    driver = lab.start(sidecar, "lock")
    driver.until("start")
    rival = lab.rival("key")
    sidecar.signal(signal.SIGSTOP)
    assert driver.until("end")["at_ms"] < rival.result().at_ms
    sidecar.signal(signal.SIGCONT)
    assert driver.error() == "lost"


@pytest.mark.slow
def test_step_down_cancels_the_work_and_releases_after_it(lab: Lab) -> None:
    lab.declare(keys=True)
    driver = lab.start(lab.sidecar("--max-remaining", "6s", kind="locks"), "lock", ignores=True)
    driver.until("start")
    rival = lab.rival("key")
    lab.client.step_down(f"{lab.full_name}/key")
    assert driver.until("cancelled")["left_ms"] > 0
    driver.finish()
    assert driver.until("end")["at_ms"] < rival.result().at_ms
    assert driver.error() == "lost"


@pytest.mark.slow
def test_shutdown_keeps_the_lock_until_the_work_has_returned_and_withdraws_a_waiter(lab: Lab) -> None:
    lab.declare(keys=True)
    sidecar = lab.sidecar("--max-remaining", "2s", kind="locks")
    relay = lab.relay(sidecar)
    holder = lab.start(relay, "lock", ignores=True)
    holder.until("start")
    waiter = lab.start(sidecar, "lock")
    lab.until("the second waits", lambda: lab.client.get(f"{lab.full_name}/key").candidates)
    waiter.until("log", level="info")
    waiter.shut_down()
    assert waiter.error() == "cancelled"
    lab.until("it is withdrawn", lambda: not lab.client.get(f"{lab.full_name}/key").candidates)

    holder.shut_down()
    holder.until("cancelled")
    before = relay.count("/refresh")
    lab.until("it still refreshes", lambda: relay.count("/refresh") > before + 5)
    assert lab.holder("key") == sidecar.identity
    holder.finish()
    holder.result()
    assert (lab.holder("key"), waiter.events("start"), len(holder.events("cancelled"))) == ("", [], 1)


@pytest.mark.slow
def test_call_waits_for_a_missing_sidecar_and_loses_its_lock_at_a_restart(lab: Lab) -> None:
    lab.declare(keys=True)
    sidecar = lab.sidecar("--max-remaining", "4s", kind="locks", is_started=False)
    assert lab.start(sidecar, "lock", wait_ms=300).error() in ("other", "refused")
    driver = lab.start(sidecar, "lock")
    driver.until("log", level="warn")
    sidecar.start()
    driver.until("start")
    sidecar.kill()
    sidecar.start()
    assert driver.error() == "lost"


@pytest.mark.slow
def test_killed_holder_frees_its_lock_at_its_last_deadline(lab: Lab) -> None:
    lab.declare(keys=True)
    driver = lab.start(lab.sidecar("--max-remaining", "2s", kind="locks"), "lock")
    driver.until("start")
    rival = lab.rival("key")
    killed_at_ms = now_ms()
    driver.kill()
    assert rival.result().at_ms > killed_at_ms


@pytest.mark.slow
def test_late_grant_starts_no_work_and_is_released(lab: Lab) -> None:
    lab.declare(keys=True)
    relay = lab.relay(lab.sidecar("--max-remaining", "1s", kind="locks"))
    relay.delay_s = 1.0
    driver = lab.start(relay, "lock")
    assert (driver.error(), driver.events("start"), relay.count("/release")) == ("lost", [], 1)


@pytest.mark.slow
def test_semaphore_admits_its_limit_and_then_the_waiter(lab: Lab) -> None:
    lab.declare(keys=True)
    sidecar = lab.sidecar(kind="locks")
    holders = [lab.start(sidecar, "slot", limit=2) for _ in range(2)]
    slots = [holder.until("start")["slot"] for holder in holders]
    assert sorted(slots) == [0, 1]
    assert lab.start(sidecar, "slot", limit=2, wait_ms=200).error() == "locked"
    waiter = lab.start(sidecar, "slot", limit=2)
    lab.until("the third waits", lambda: lab.holder("queue"))
    holders[1].finish()
    assert waiter.until("start")["slot"] == slots[1]
    assert waiter.until("start")["at_ms"] > holders[1].until("end")["at_ms"]


@pytest.mark.slow
def test_loss_of_an_inner_lock_does_not_hide_the_loss_of_the_outer_one(lab: Lab) -> None:
    lab.declare(keys=True)
    sidecar = lab.sidecar("--max-remaining", "4s", kind="locks")
    driver = lab.start(sidecar, "lock", inner=f"{lab.name}/inner")
    lab.until("it has both locks", lambda: lab.holder("inner"))
    sidecar.signal(signal.SIGSTOP)
    driver.until("end")
    sidecar.signal(signal.SIGCONT)
    assert driver.error() == "lost"
