"""What ``why``, the status and Events say about the pods of a singleton."""

from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from leaderlease.controller.actions import Post
from leaderlease.controller.injection.warnings import plan_pod
from leaderlease.controller.kube.conditions import find
from leaderlease.controller.kube.pods import Pod, pod_of
from leaderlease.controller.leases.exits import EVENTS_MAX
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.leases.vacancy import facts_of
from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.explanation import Explanation
from leaderlease.diagnosis.facts import Replacement
from leaderlease.wire.session import Applicant
from support.observations import NOW, condition, done, ended, held, observed, of, plan, status
from support.refusals import names
from support.singleton_pods import RUNNING, backing_off, exited, restarted, singleton_body, singleton_pod

LEADER, STANDBY = singleton_pod(0), singleton_pod(1)
INITIALIZING = {"state": {"waiting": {"reason": "PodInitializing"}}}
NO_IMAGE = {"state": {"waiting": {"reason": "ImagePullBackOff"}}}
NO_MARKER = backing_off(128, "StartError")
LOST = {"terminated": {"reason": "ContainerStatusUnknown", "exitCode": 137, "finishedAt": None}}
LOG = "kubectl -n shop logs billing-{} -c app --previous --tail=20"


def down(number: int, app: Any, **changes: Any) -> Pod:
    return singleton_pod(number, app, is_ready=False, **changes)


def fits(text: str) -> str:
    assert "sidecar" not in text
    assert "credentials" not in text
    return text


def why(seen: Observed, **changes: Any) -> Explanation:
    answer = explain(replace(facts_of(seen), **changes))
    fits(msgspec.json.encode(answer).decode())
    return answer


def message(seen: Observed, kind: str = "LeaderElected") -> str:
    assert plan(done(seen)) == []
    return fits(find(status(seen), kind)["message"])


def exit_events(seen: Observed) -> list[Any]:
    return [post.body for post in of(Post, plan(seen)) if post.body["reason"] == "ProgramExited"]


@pytest.mark.parametrize("applicants", [None, (Applicant("billing-1", "uid-billing-1"),)], ids=["status", "nodes"])
def test_standby_is_no_fault(applicants: Any) -> None:
    seen = observed(held(), pods=(LEADER, STANDBY))
    answer = why(seen, applicants=applicants)
    assert (answer.message, answer.advice, message(seen)) == ("billing-0 leads, term 1", "", "billing-0 leads, term 1")
    assert (answer.candidates[1].reason, "standby" in answer.candidates[1].message) == ("Waiting", True)
    assert exit_events(seen) == []


@pytest.mark.parametrize(
    ("seen", "applicants", "reason"),
    [
        (observed(held(), pods=(LEADER, down(1, RUNNING))), None, "Unknown"),
        (observed(held(), pods=(LEADER, STANDBY)), (), "Unknown"),
        (observed(ended(), pods=(STANDBY,)), None, "Unknown"),
        (observed(ended(), {"mode": "Paused"}, pods=(STANDBY,)), (), "Paused"),
    ],
    ids=["not ready", "at no node", "not elected", "paused"],
)
def test_pod_that_may_not_be_waiting_is_not_called_a_standby(seen: Observed, applicants: Any, reason: str) -> None:
    assert why(seen, applicants=applicants).candidates[-1].reason == reason


def test_leader_whose_program_starts_is_reported_without_a_cause() -> None:
    seen = observed(held(), pods=(down(0, RUNNING), STANDBY))
    assert (condition(seen, "LeaderNotReady"), status(seen).get("cause")) == (("True", "PodNotReady"), None)
    names(message(seen, "LeaderNotReady"), "billing-0", "starting", "readiness probe")
    answer = why(seen)
    assert (answer.reason, answer.message) == ("Held", message(seen, "LeaderNotReady").replace(",", ", term 1,", 1))
    names(answer.command, "logs", "billing-0")


def test_pods_that_all_keep_exiting_are_the_cause_at_once() -> None:
    """No survey has run. Each term of a crash loop would otherwise be followed by 5 s of ``NoCandidate``."""
    seen = observed(ended(), pods=(down(0, backing_off(3)), down(1, backing_off(3))))
    assert (status(seen)["cause"], why(seen).reason, why(seen).command) == (*["ProgramNotRunning"] * 2, LOG.format(0))
    names(message(seen), "billing-0", "code 3", "CrashLoopBackOff", "billing-1", LOG.format(0))


@pytest.mark.parametrize(
    "pods",
    [
        (LEADER, down(1, backing_off(3))),
        (LEADER, singleton_pod(1, restarted(3))),
        (down(0, RUNNING), singleton_pod(1, restarted(3))),
    ],
    ids=["backing off", "standby again", "next program starts"],
)
def test_exit_is_reported_after_the_lease_has_moved_on(pods: tuple[Pod, ...]) -> None:
    seen = observed(held(), pods=pods)
    assert (condition(seen, "Ready")[0], status(seen).get("cause")) == ("True", None)
    assert (why(seen).reason, why(seen).command) == ("Held", LOG.format(1))
    (posted,) = exit_events(seen)
    for text in (message(seen), why(seen).message, posted["note"]):
        names(text, "billing-1", "code 3")
    assert posted["type"] == "Warning"


def test_latest_exit_is_named_and_the_events_are_bounded() -> None:
    pods = [singleton_pod(number, restarted(1)) for number in range(EVENTS_MAX + 2)]
    pods[1] = replace(pods[1], last_exit=replace(pods[1].last_exit, at="2026-01-01T00:00:11Z"))
    seen = observed(held(), pods=tuple(pods))
    assert (why(seen).command, len({one["metadata"]["name"] for one in exit_events(seen)})) == (LOG.format(1), 3)


def test_one_exit_has_one_event_through_the_states_of_its_container() -> None:
    states = (exited(3), backing_off(3, restarts=0), restarted(3))
    posted = [exit_events(observed(held(), pods=(LEADER, down(1, app))))[0] for app in states]
    assert len({one["metadata"]["name"] for one in posted}) == 1
    assert all(one["note"].endswith(LOG.format(1)) for one in posted)


def test_killed_leader_that_still_holds_the_lease_is_not_ready() -> None:
    seen = observed(held(), pods=(down(0, exited(137, "OOMKilled")), STANDBY))
    assert (condition(seen, "Ready"), status(seen)["cause"]) == (("False", "ProgramNotRunning"), "ProgramNotRunning")
    names(message(seen, "Ready"), "billing-0", "code 137", "OOMKilled")
    assert why(seen).command == "kubectl -n shop logs billing-0 -c app --tail=20"
    assert "starting" not in message(seen, "LeaderNotReady")


def finished_job() -> Pod:
    body = singleton_body(1, exited(0, "Completed"))
    body["spec"]["restartPolicy"] = "Never"
    return pod_of(body)


@pytest.mark.parametrize(
    "seen",
    [
        observed(held(), pods=(LEADER, singleton_pod(1, restarted(3))), now="2026-01-01T00:10:10.000Z"),
        observed(held(), pods=(LEADER, down(1, exited(143), deletionTimestamp=NOW))),
        observed(held(), pods=(down(0, exited(143), deletionTimestamp=NOW), STANDBY)),
        observed(held(), pods=(LEADER, finished_job())),
        observed(held(), pods=(LEADER, down(1, NO_MARKER, is_missed=True))),
        observed(held(), pods=(LEADER, singleton_pod(1, RUNNING | {"lastState": LOST}))),
    ],
    ids=["long ago", "deleted standby", "deleted leader", "Job", "never ran", "lost"],
)
def test_exit_that_says_nothing_about_the_program_is_not_reported(seen: Observed) -> None:
    assert (find(status(seen), "LeaderElected")["message"], exit_events(seen)) == ("billing-0 leads, term 1", [])


@pytest.mark.parametrize(
    ("pod", "told"),
    [
        (down(0, INITIALIZING, copy=backing_off(1)), ("init container", "code 1", "-c leaderlease-wrapper --previous")),
        (down(0, INITIALIZING, copy=NO_IMAGE), ("leaderlease-wrapper", "ImagePullBackOff", "describe pod")),
        (down(0, INITIALIZING, copy=RUNNING), ("not started", "describe pod")),
        (down(0, NO_MARKER), ("cannot start", "describe pod")),
        (down(0, backing_off(0, "Completed")), ("code 0", LOG.format(0))),
    ],
    ids=["copy fails", "no image for the copy", "copying", "wrapper cannot run", "daemon"],
)
def test_pod_whose_container_is_not_running_says_where_to_look(pod: Pod, told: tuple[str, ...]) -> None:
    seen = observed(pods=(pod,), reports={})
    assert status(seen)["cause"] == why(seen).reason == "ProgramNotRunning"
    names(message(seen), "billing-0", *told)


@pytest.mark.parametrize(
    ("spec", "advice"),
    [({}, "delete"), ({"hostNetwork": True}, "delete"), ({"os": {"name": "windows"}}, "Linux")],
    ids=str,
)
def test_pod_that_missed_the_webhook_cannot_start_its_program(spec: Any, advice: str) -> None:
    body = singleton_body(0, NO_MARKER, is_ready=False, is_missed=True)
    pod = pod_of({**body, "spec": body["spec"] | spec})
    seen = observed(pods=(pod,))
    assert status(seen)["cause"] == why(seen).reason == "InjectionMissed"
    (post,) = plan_pod(pod, ["billing"], is_injecting=True, now=NOW)
    for text in (message(seen), fits(post.body["note"])):
        names(text, "its program cannot start", advice)


def test_singleton_is_no_candidate_for_a_replaced_lease() -> None:
    answer = why(observed(pods=(STANDBY,)), replacement=Replacement("shop/old", "", ""))
    assert (answer.candidates[0].reason, "/leaderlease/run" in answer.candidates[0].message) == (
        "EndpointMissing",
        True,
    )


def test_pod_that_got_a_sidecar_from_an_earlier_release_is_no_singleton() -> None:
    """Its sidecar can hold the lease, so the operator must hand over from it."""
    body = singleton_body(0, NO_MARKER, is_missed=True, annotations={"leaderlease.dev/status": "injected"})
    body["spec"]["initContainers"] = [{"name": "leaderlease"}]
    assert (pod_of(body).sidecar, pod_of(body).is_singleton) == ("injected", False)
