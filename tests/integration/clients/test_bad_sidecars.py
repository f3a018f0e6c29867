"""A sidecar that is missing, frozen, restarted or slow costs at most the term."""

import signal

import pytest

from integration.clients.lab import ONLY_RELEASE, Lab, now_ms
from support.durations import SHORT_LEASE


def test_frozen_sidecar_cancels_the_work_before_a_rival_begins(lab: Lab) -> None:
    lab.declare(SHORT_LEASE)
    sidecar = lab.sidecar()
    driver = lab.start(sidecar, "leader")
    driver.until("start")
    rival = lab.rival()
    sidecar.signal(signal.SIGSTOP)
    assert driver.until("end")["at_ms"] < rival.result().at_ms
    driver.until("log", level="warn")

    sidecar.signal(signal.SIGCONT)
    rival.result().lease.release()
    assert driver.until("start", 2)["term"] > rival.result().lease.term


def test_missing_sidecar_is_logged_once_and_a_restarted_one_continues_the_term(lab: Lab) -> None:
    lab.declare()
    sidecar = lab.sidecar(is_started=False)
    relay = lab.relay(sidecar)
    driver = lab.start(relay, "leader")
    lab.until("it keeps trying", lambda: relay.count("/terms") > 3)
    assert len(driver.events("log")) == 1

    sidecar.start().until_saved(driver.until("start")["term"])
    sidecar.kill()
    sidecar.start().until_leader()
    asked_at_ms = now_ms()
    lab.client.step_down(lab.full_name)
    assert driver.until("cancelled")["at_ms"] > asked_at_ms


def test_answer_that_arrives_after_its_deadline_starts_no_work(lab: Lab) -> None:
    lab.declare()
    sidecar = lab.sidecar("--max-remaining", "1s", *ONLY_RELEASE)
    sidecar.until_leader()
    relay = lab.relay(sidecar)
    relay.delay_s = 1.0
    driver = lab.start(relay, "leader")
    lab.until("it releases the term", lambda: relay.count("/release") or driver.events("start"))
    assert not driver.events("start")
    relay.delay_s = 0
    assert driver.until("start")["term"] > 1


@pytest.mark.slow
def test_stalled_body_times_out(lab: Lab) -> None:
    lab.declare()
    relay = lab.relay(lab.sidecar())
    relay.stalls = True
    driver = lab.start(relay, "leader")
    lab.until("it asks", lambda: relay.paths)
    relay.stalls = False
    assert driver.until("log", level="warn")["at_ms"] < driver.until("start")["at_ms"]


def test_no_work_begins_in_a_term_whose_release_may_still_arrive(lab: Lab) -> None:
    lab.declare()
    relay = lab.relay(lab.sidecar("--max-remaining", "2s", *ONLY_RELEASE))
    relay.drops_releases = True
    driver = lab.start(relay, "leader", need_ms=3_600_000)
    lab.until("it repeats the release", lambda: relay.count("/release") > 1)
    assert len(driver.events("start")) == 1
    relay.drops_releases = False
    assert driver.until("start", 2)["term"] == 2


@pytest.mark.slow
def test_shutdown_ends_the_call_while_the_sidecar_is_frozen(lab: Lab) -> None:
    lab.declare()
    sidecar = lab.sidecar()
    driver = lab.start(sidecar, "leader")
    driver.until("start")
    sidecar.signal(signal.SIGSTOP)
    driver.shut_down()
    assert driver.error() is None


@pytest.mark.slow
def test_sidecar_that_is_told_to_stop_gets_its_release_and_exits(lab: Lab) -> None:
    lab.declare()
    sidecar = lab.sidecar("--step-down-grace", "15")
    driver = lab.start(sidecar, "leader")
    driver.until("start")
    rival = lab.rival()
    assert sidecar.stop() == 0
    assert driver.until("end")["at_ms"] < rival.result().at_ms
