"""Reports on a LeaderLease that the program of a singleton has exited. Performs no I/O.

The Event about the end of the term cannot say that, because the wrapper releases the lease before the kubelet reports
its exit. The status does not record which exits have an Event. The name of the Event prevents a second one.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.controller.actions import Post
from leaderlease.controller.kube.conditions import Condition
from leaderlease.controller.kube.events import event
from leaderlease.controller.kube.pods import Pod
from leaderlease.controller.kube.timestamps import milliseconds
from leaderlease.controller.leases.facts import NEXT
from leaderlease.controller.leases.observed import Observed
from leaderlease.controller.leases.vacancy import facts_of
from leaderlease.diagnosis import singletons
from leaderlease.diagnosis.causes import Cause

EVENTS_MAX: Final = 3
"""Maximum number of exits that are posted with one update of the status."""


def with_exit(seen: Observed, leader: Pod, held: Condition) -> Condition:
    """Add to the condition about a leading singleton why its own container is not running, or else the latest exit."""
    if not (leader.failure or any(pod.last_exit for pod in seen.pods)):
        return held
    facts = facts_of(replace(seen, related_pods=(leader,)))
    failed = next((pod for pod in facts.pods or () if pod.failure and pod.uid == leader.uid), None)
    cause = singletons.leaders_trouble(facts, failed) or singletons.latest_exit(facts)
    if cause is None:
        return held
    return replace(held, message=f"{held.message}, but {_text(cause)}", cause=cause.reason if failed else "")


def exit_events(seen: Observed) -> list[Post]:
    """Return a warning Event for each of the latest exits."""
    if not any(pod.last_exit for pod in seen.pods):
        return []
    facts, posts = facts_of(seen), []
    for pod, last in singletons.exits(facts)[:EVENTS_MAX]:
        # The container will have restarted when somebody reads the Event.
        note = _text(singletons.about(pod, singletons.exit_cause(facts, pod, replace(last, is_previous=True))))
        key = f"{pod.uid[-8:]}.{milliseconds(last.at)}.exited"
        body = event(seen.body, reason="ProgramExited", action="Run", note=note, key=key, now=seen.now, kind="Warning")
        posts.append(Post(body))
    return posts


def _text(cause: Cause) -> str:
    return f"{cause.message}{NEXT}{cause.advice}: {cause.command}"
