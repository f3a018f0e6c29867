"""Explains the pods of a singleton, whose program runs under the wrapper, and only while the pod leads.

The wrapper exits with its program. The lease then moves on, and the container restarts as a standby. So a program that
keeps exiting may show only in the last state of pods that look healthy.
"""

from typing import Final

from msgspec.structs import replace

from leaderlease.diagnosis import causes, commands
from leaderlease.diagnosis.causes import Cause
from leaderlease.diagnosis.facts import Exit, Facts, PodFacts

STANDBY: Final = "is a standby, so its program starts when it is elected"
STARTING: Final = "its pod is not ready: its program is still starting, or fails its readiness probe"


def singleton_cause(facts: Facts, pod: PodFacts) -> Cause:
    """Return the state of an injected pod that is not known to wait at a node."""
    if pod.failure or pod.running_ms is None:
        return not_running(facts, pod)
    spec = facts.spec
    has_leader = facts.lease is not None and facts.lease.leader is not None
    if spec is not None and spec.mode != "Active":
        return Cause(spec.mode, "waits until the mode is Active")
    if facts.applicants is None and has_leader and (pod.is_ready or pod.withheld_for):
        return standby(pod)
    state = "only the nodes know whether it waits" if facts.applicants is None else "no node lists it as waiting"
    return Cause(causes.UNKNOWN, f"has a wrapper that runs, and {state}", "Read its log", _log(facts, pod))


def standby(pod: PodFacts, *, is_last: bool = False) -> Cause:
    """Return the state of a pod that waits for the lease."""
    why = f"; the operator keeps it unready ({pod.withheld_for})" if pod.withheld_for else ""
    ranks = f"{why or '; it is not ready'}, so others come first" if is_last else why
    return Cause(causes.WAITING, f"{STANDBY}{ranks}")


def not_running(facts: Facts, pod: PodFacts) -> Cause:
    """Return why the container with the wrapper and the program is not running."""
    if pod.last_exit is not None and pod.failure:
        return exit_cause(facts, pod, pod.last_exit)
    message = f"cannot start its program ({pod.failure})" if pod.failure else "has not started its wrapper yet"
    describe = commands.kubectl(facts, "describe", "pod", pod.name)
    return Cause(causes.PROGRAM_NOT_RUNNING, message, "Read the pod's Events", describe)


def exit_cause(facts: Facts, pod: PodFacts, last: Exit) -> Cause:
    """Return how a container has exited, with the command for the log of that run."""
    what = f"cannot start its program: the init container {last.container}" if last.is_init else "has a program that"
    details = [last.reason] if last.reason not in ("", "Error", "Completed") else []
    details += [f"restarts: {last.restarts}", pod.failure or "the container has restarted"]
    message = f"{what} exited with code {last.code} at {last.at} ({'; '.join(details)})"
    previous = ("--previous",) if last.is_previous else ()
    log = commands.kubectl(facts, "logs", pod.name, "-c", last.container, *previous, "--tail=20")
    return Cause(causes.PROGRAM_NOT_RUNNING, message, "Read the log of that run", log)


def exits(facts: Facts) -> list[tuple[PodFacts, Exit]]:
    """Return the recent exits in the pods of this lease, the latest first."""
    found = [(pod, pod.last_exit) for pod in facts.pods or () if pod.last_exit and facts.is_named_by(pod)]
    return sorted(found, key=lambda one: (one[1].at, one[0].name), reverse=True)


def latest_exit(facts: Facts) -> Cause | None:
    """Return the latest of these exits as a sentence."""
    return next((about(pod, exit_cause(facts, pod, last)) for pod, last in exits(facts)), None)


def leaders_trouble(facts: Facts, pod: PodFacts | None) -> Cause | None:
    """Return as a sentence why the program of a singleton may not be working, although somebody leads."""
    if pod is not None and pod.is_singleton and pod.failure:
        return about(pod, not_running(facts, pod))
    if (found := facts.singleton) is not None:
        return replace(found, message=f"{found.message} ({found.reason})")
    if pod is None or not pod.is_singleton or pod.is_ready:
        return None
    if (last := latest_exit(facts)) is not None:
        return replace(last, message=f"{STARTING}; {last.message}")
    return Cause(causes.HELD, STARTING, "If this lasts, read its log", _log(facts, pod))


def about(pod: PodFacts, cause: Cause) -> Cause:
    """Return the cause of a pod as a sentence."""
    return replace(cause, message=f"{pod.name} {cause.message}")


def _log(facts: Facts, pod: PodFacts) -> str:
    return commands.kubectl(facts, "logs", pod.name, "--all-containers", "--tail=20")
