"""A leader's work through a step-down, a shutdown and a crash."""

import signal

import pytest

from integration.clients.lab import ONLY_RELEASE, Lab
from leaderlease.sidecar.api.terms import GONE
from support.durations import SHORT_LEASE


def test_step_down_and_shutdown_cancel_the_work_and_release_after_it(lab: Lab) -> None:
    lab.declare()
    sidecar = lab.sidecar(*ONLY_RELEASE)
    driver = lab.start(sidecar, "leader", name="")
    first = driver.until("start")
    rival = lab.rival()
    lab.client.step_down(lab.full_name)
    assert driver.until("cancelled")["left_ms"] > 0
    assert driver.until("end")["at_ms"] < rival.result().at_ms

    driver.until("log", level="info")
    rival.result().lease.release()
    assert driver.until("start", 2)["term"] == first["term"] + 2
    driver.shut_down()
    assert (driver.error(), len(driver.events("end")), lab.holder()) == (None, 2, "")
    assert not driver.events("log", level="warn")


def test_work_that_is_slow_to_stop_keeps_its_lease_at_a_shutdown(lab: Lab) -> None:
    lab.declare()
    relay = lab.relay(lab.sidecar("--max-remaining", "2s"))
    driver = lab.start(relay, "leader", ignores=True)
    driver.until("start")
    rival = lab.rival()
    driver.shut_down()
    driver.until("cancelled")
    before = relay.count("/terms")
    lab.until("it gets further deadlines", lambda: relay.count("/terms") > before + 2)
    assert (rival.done(), relay.count("/release")) == (False, 0)
    driver.finish()
    assert driver.until("end")["at_ms"] < rival.result().at_ms
    assert driver.error() is None


@pytest.mark.slow
def test_work_that_ignores_a_step_down_keeps_its_last_deadline_and_gets_no_second_copy(lab: Lab) -> None:
    lab.declare()
    driver = lab.start(lab.sidecar("--max-remaining", "3s"), "leader", ignores=True)
    driver.until("start")
    rival = lab.rival()
    lab.client.step_down(lab.full_name)
    cancelled = driver.until("cancelled")
    assert rival.result().at_ms > cancelled["at_ms"] + cancelled["left_ms"]

    rival.result().lease.release()
    driver.until("log", level="warn")
    assert lab.rival().result().lease.term > rival.result().lease.term + 1
    assert len(driver.events("start")) == 1


@pytest.mark.parametrize("fails", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_work_that_ends_by_itself_releases_and_says_so(lab: Lab, language: str, fails: bool) -> None:
    lab.declare()
    sidecar = lab.sidecar(*ONLY_RELEASE)
    driver = lab.start(sidecar, "leader", fails=fails)
    driver.until("start")
    rival = lab.rival()
    driver.finish()
    assert driver.until("end")["at_ms"] < rival.result().at_ms
    if fails and language == "java":  # Its call runs in the background, where nobody would get the error.
        driver.until("log", level="error")
        rival.result().lease.release()
        driver.until("start", 2)
    else:
        assert (driver.error(), len(driver.events("log", level="warn"))) == ("failed" if fails else None, 1)
        sidecar.until_state("unhealthy")


@pytest.mark.slow
def test_killed_process_loses_the_lease_without_a_port_and_its_successor_leads_again(lab: Lab) -> None:
    lab.declare(SHORT_LEASE)
    sidecar = lab.sidecar()
    driver = lab.start(sidecar, "leader")
    driver.until("start")
    rival = lab.rival()
    driver.kill()
    rival.result().lease.release()
    sidecar.until_state("unhealthy")
    restarted = lab.start(sidecar, "leader")
    assert restarted.until("start")["term"] == rival.result().lease.term + 1
    assert not [one for one in restarted.events("log") if GONE in one["text"]]


def test_check_fails_after_a_freeze_before_any_timer_has_fired(lab: Lab) -> None:
    lab.declare()
    driver = lab.start(lab.sidecar("--max-remaining", "1.5s", "--step-down-grace", "0"), "leader", need_ms=0)
    driver.until("start")
    rival = lab.rival()
    driver.signal(signal.SIGSTOP)
    won = rival.result()
    driver.signal(signal.SIGCONT)
    assert driver.until("checked")["passed_at_ms"] < won.at_ms


@pytest.mark.slow
def test_check_that_needs_more_than_the_lease_says_why_and_the_call_goes_on(lab: Lab) -> None:
    lab.declare()
    driver = lab.start(lab.sidecar(*ONLY_RELEASE), "leader", need_ms=3_600_000)
    assert driver.until("checked")["passed_at_ms"] == 0
    driver.until("log", level="warn")
    driver.until("start", 2)


def test_two_processes_of_a_pod_lead_together_and_the_last_one_releases(lab: Lab) -> None:
    lab.declare()
    sidecar = lab.sidecar(*ONLY_RELEASE)
    quick, slow = lab.start(sidecar, "leader"), lab.start(sidecar, "leader", ignores=True)
    assert quick.until("start")["term"] == slow.until("start")["term"]
    rival = lab.rival()
    quick.shut_down()
    assert quick.error() is None
    slow.until("cancelled")
    assert lab.holder() == sidecar.identity
    slow.finish()
    assert slow.until("end")["at_ms"] < rival.result().at_ms


def test_leader_is_named_but_never_a_caller_that_is_stepping_down(lab: Lab) -> None:
    lab.declare()
    sidecar = lab.sidecar(*ONLY_RELEASE, identity="10.0.0.5:8080")
    sidecar.until_leader()
    assert lab.start(sidecar, "who").result()["value"] == "10.0.0.5:8080"
    lab.client.step_down(lab.full_name)
    sidecar.until_state("stepping_down")
    assert lab.start(sidecar, "who", name="").result()["value"] == ""


@pytest.mark.slow
def test_permanent_lock_with_a_term_above_32_bits_continues_after_a_crash(lab: Lab) -> None:
    lab.client.quorum.compact(above=2**38)
    lab.declare("never")
    sidecar = lab.sidecar()
    crashed = lab.start(sidecar, "leader")
    term = crashed.until("start")["term"]
    assert term == sidecar.document()["token"] > 2**38
    crashed.kill()
    sidecar.until_state("stepping_down")
    restarted = lab.start(sidecar, "leader")
    assert restarted.until("start")["term"] == term
    sidecar.until_leader()
