"""Scheduled jobs. With a long period, a second start in one tick can only be a takeover."""

import pytest

from integration.clients.lab import Driver, Lab
from leaderlease.wire.session.job_records import FAILED, SUCCEEDED
from support.sidecars import Sidecar

DAY_S = 86_400


def start_sidecar(lab: Lab) -> Sidecar:
    lab.declare(keys=True)
    return lab.sidecar("--max-remaining", "2s", kind="locks")


def start_job(lab: Lab, sidecar: Sidecar, **scenario: object) -> Driver:
    return lab.start(sidecar, "job", schedule="28d", **scenario)


def test_each_tick_runs_once_and_a_failure_is_its_result(lab: Lab) -> None:
    sidecar = start_sidecar(lab)
    drivers = [lab.start(sidecar, "job", schedule="1s", fails=True) for _ in range(2)]
    for driver in drivers:
        driver.finish()
    lab.until("three ticks fail", lambda: sum(len(one.events("log", level="error")) for one in drivers) >= 3)
    for driver in drivers:
        driver.shut_down()
    assert [driver.error() for driver in drivers] == [None, None]
    runs = [run for driver in drivers for run in driver.events("start")]
    assert len({run["tick"] for run in runs}) == len(runs)
    assert lab.job().step == FAILED


def test_run_is_taken_over_after_its_grace_and_after_a_kill(lab: Lab) -> None:
    sidecar = start_sidecar(lab)
    lab.miss_a_tick()
    first = start_job(lab, sidecar, grace_ms=0)
    tick = first.until("start", attempt=1)["tick"]
    first.shut_down()
    assert first.error() is None

    second = start_job(lab, sidecar)
    second.until("start", tick=tick, attempt=2)
    second.kill()
    third = start_job(lab, sidecar)
    third.until("start", tick=tick, attempt=3)
    third.finish()
    lab.until("the success is recorded", lambda: lab.job().step == SUCCEEDED)


@pytest.mark.slow
@pytest.mark.parametrize(("fails", "step"), [(False, SUCCEEDED), (True, 1)])
def test_shutdown_lets_a_run_and_its_lock_go_on_and_a_failure_then_is_no_result(lab: Lab, fails, step) -> None:
    relay = lab.relay(start_sidecar(lab))
    lab.miss_a_tick()
    driver = start_job(lab, relay, inner=f"{lab.name}/inner", fails=fails)
    lab.until("the run has its inner lock", lambda: relay.count("/refresh") > 2 and lab.holder("inner"))
    driver.shut_down()
    before = relay.count("/refresh")
    lab.until("it still refreshes", lambda: relay.count("/refresh") > before + 2)
    driver.finish()
    assert (driver.error(), driver.events("cancelled")) == (None, [])
    assert (lab.job().step, lab.holder("key")) == (step, "")


@pytest.mark.slow
@pytest.mark.parametrize("ignores", [False, True])
def test_timeout_fails_the_tick_and_frees_the_job_even_if_the_work_hangs(lab: Lab, ignores: bool) -> None:
    sidecar = start_sidecar(lab)
    lab.miss_a_tick()
    driver = start_job(lab, sidecar, timeout_ms=300, ignores=ignores)
    driver.until("cancelled")
    lab.until("the failure is recorded", lambda: lab.job().step == FAILED)
    lab.until("the lock ends", lambda: not lab.holder("key"))
    driver.finish()
    driver.shut_down()
    assert (driver.error(), len(driver.events("log", level="error")), lab.job().step) == (None, 1, FAILED)


@pytest.mark.slow
def test_run_with_at_most_once_is_not_taken_over(lab: Lab) -> None:
    sidecar = start_sidecar(lab)
    first, second = (lab.start(sidecar, "job", schedule="8s", at_most_once=True) for _ in range(2))
    (running,) = lab.until("one runs", lambda: [one for one in (first, second) if one.events("start")])
    running.kill()
    other = second if running is first else first
    assert other.until("start")["tick"] > running.until("start")["tick"]


@pytest.mark.slow
def test_job_waits_for_its_set_and_says_so_once(lab: Lab) -> None:
    relay = lab.relay(lab.sidecar(kind="locks"))
    driver = lab.start(relay, "job", schedule="1s")
    lab.until("it keeps trying", lambda: relay.count("/next") > 3)
    assert len(driver.events("log")) == 1
    lab.declare(keys=True)
    driver.until("start")


@pytest.mark.slow
def test_result_is_recorded_after_a_restart_of_the_sidecar(lab: Lab) -> None:
    lab.declare(keys=True)
    sidecar = lab.sidecar(kind="locks")
    lab.miss_a_tick()
    driver = start_job(lab, sidecar)
    driver.until("start")
    sidecar.kill()
    driver.finish()
    driver.until("log", level="warn")
    sidecar.start()
    lab.until("the success is recorded", lambda: lab.job().step == SUCCEEDED)


@pytest.mark.slow
def test_cron_expression_takes_its_zone(lab: Lab) -> None:
    sidecar = start_sidecar(lab)
    lab.miss_a_tick()
    driver = lab.start(sidecar, "job", schedule="30 2 * * *", timezone="Asia/Tokyo")
    assert driver.until("start")["tick"] % DAY_S == 17.5 * 3600
