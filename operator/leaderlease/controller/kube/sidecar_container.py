"""Reads from a pod how its sidecar is set up, and whether it is running."""

import sys
from collections.abc import Mapping
from itertools import pairwise
from typing import Any

import msgspec

from leaderlease.base.parsing.hosts import is_port
from leaderlease.base.parsing.values import split_list
from leaderlease.controller.kube.resource import SET_OPTIONS, container_statuses
from leaderlease.conventions.endpoint import COMMAND


class SidecarContainer(msgspec.Struct, frozen=True):
    """The sidecar of a pod. An attribute is empty if the pod does not show it, for example behind a shell.

    Attributes:
        leases: The names of its leases and sets, without a namespace.
        endpoints: The nodes that it connects to, as written.
        port: The port of its read-only API.
        not_running: Why it is not running.
        serves: If it is a Lease endpoint, the Lease that it serves, as written.
        sets: The option that names each of its sets: ``locks`` or ``shards``.
    """

    leases: frozenset[str] = frozenset()
    endpoints: str = ""
    port: int = 0
    not_running: str = ""
    serves: str = ""
    sets: dict[str, str] = {}

    def has_keys(self, name: str) -> bool:
        """Return whether the sidecar uses this name for a set of keys."""
        return self.sets.get(name) == "locks"

    def has_shards(self, name: str) -> bool:
        """Return whether the sidecar uses this name for a set of shards."""
        return self.sets.get(name) == "shards"

    def report_path(self, name: str) -> str:
        """Return the path at which its API reports on a lease or a set of shards."""
        return f"/v1/{'shards' if self.has_shards(name) else 'leases'}/{name}"


def read_sidecar(container: Mapping[str, Any], status: Mapping[str, Any]) -> SidecarContainer:
    """Return the facts about a sidecar, given its container and the status of its pod."""
    port = "".join(_values(container, "listen-pod")[-1:]).rpartition(":")[2]
    sets = {name: option for option in SET_OPTIONS for name in _names(container, option)}
    leases = [*_names(container, "lease"), *sets]
    return SidecarContainer(
        leases=frozenset() if any("$" in name for name in leases) else frozenset(leases),
        # All sidecars of an installation share this string.
        endpoints=sys.intern("".join(_values(container, "endpoints")[-1:])),
        port=int(port) if is_port(port) else 0,
        not_running=_why_not_running(container.get("name", ""), status),
        serves=_served_lease(container),
        sets=sets,
    )


def _names(container: Mapping[str, Any], option: str) -> list[str]:
    return [name.rpartition("/")[2] for value in _values(container, option) for name in split_list(value)]


def _served_lease(container: Mapping[str, Any]) -> str:
    if COMMAND not in (*(container.get("command") or ()), *(container.get("args") or ())):
        return ""
    return "".join((_values(container, "serve-as") or _values(container, "lease"))[-1:])


def _values(container: Mapping[str, Any], option: str) -> list[str]:
    """Return the values of an option of the sidecar's command: from its flags, or else from its variable."""
    words: list[str] = [*(container.get("command") or ()), *(container.get("args") or ())]
    found = [value for flag, value in pairwise(words) if flag == f"--{option}"]
    found += [word.partition("=")[2] for word in words if word.startswith(f"--{option}=")]
    variable = "LEADERLEASE_" + option.upper().replace("-", "_")
    return found or [one.get("value") or "" for one in container.get("env") or () if one.get("name") == variable]


def _why_not_running(name: str, status: Mapping[str, Any]) -> str:
    statuses = container_statuses(status)
    state = next((one.get("state") or {} for one in statuses if one.get("name") == name), None)
    if state is None:
        conditions = status.get("conditions") or ()
        scheduled: Mapping[str, Any] = next((one for one in conditions if one["type"] == "PodScheduled"), {})
        return str(scheduled.get("reason") or "the pod has not started")
    if "running" in state:
        return ""
    return str((state.get("waiting") or state.get("terminated") or {}).get("reason") or "the pod has not started")
