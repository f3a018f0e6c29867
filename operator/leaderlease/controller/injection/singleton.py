"""Puts the program of a container whose command begins with the marker under a copy of the wrapper. Performs no I/O.

The marker is not a file, so a pod that has missed injection cannot start its program beside the leader.
"""

import re
from collections.abc import Iterator
from typing import Final, NoReturn

from leaderlease.base.manifest.workloads import BadField, list_at, value_at
from leaderlease.controller.injection.error_fields import container_path
from leaderlease.controller.injection.singleton_probes import KINDS, probe_number, startup_s, wrap_probes
from leaderlease.controller.injection.sizing import MIB, quantity
from leaderlease.controller.kube.pods import (
    PROBE_PERIOD_S,
    containers_of,
    grace_period_s,
    is_batch,
    lease_names,
    singleton_container,
)
from leaderlease.controller.kube.resource import LABEL_INJECT, LABEL_ROLE, TRIAL_S, Json
from leaderlease.conventions import singleton
from leaderlease.conventions.singleton import DIRECTORY, MARKER
from leaderlease.errors import ConfigError

COPY: Final = "leaderlease-wrapper"
"""The name of the init container, and of the volume that it fills."""
VOLUME_STATE: Final = "leaderlease-wrapper-state"
LIMIT_MIN_MIB: Final = 256
"""Below this limit, the wrapper's share is worth a warning."""
SHARES: Final = {"memory": "about 45Mi", "ephemeral-storage": "about 40Mi"}
"""What the wrapper needs of the program's resources."""
EXAMPLE: Final = f"command: [{MARKER}, /path/to/program]"
_MARKER: Final = re.compile(rf"(?:^|[\s;&|(`])[\"']?{MARKER}(?![\w./-])")
"""The marker as a word of its own, also in a script. It does not match the end of a path such as ``$(HOME)/...``."""


def check_markers(pod: Json) -> None:
    """Check each container that mentions the marker.

    Raises:
        BadField: The pod cannot run as a singleton. The message names the container, and what to change.
    """
    spec = pod.get("spec") or {}
    first = singleton_container(spec)
    for container in containers_of(spec):
        if container is first:
            words = _words(container)
            _check_program(pod, container, words[2:] if words[1:2] == ["--"] else words[1:])
        elif not mentions_marker(container):
            continue
        elif container_path(spec, container)[1] == "initContainers":
            refuse_container(spec, container, f"an init container cannot use {MARKER}; move the program to containers")
        elif first is not None:
            why = f"only one container can use {MARKER}, and {first.get('name')!r} does"
            refuse_container(spec, container, f"{why}; move this program to a workload with another lease")
        else:
            refuse_container(spec, container, f"{MARKER} must be the first word of command, as in {EXAMPLE}")


def mentions_marker(container: Json) -> bool:
    """Return whether the marker appears anywhere in a container's command line."""
    return any(map(_MARKER.search, _words(container)))


def _words(container: Json) -> list[str]:
    return [str(word) for key in ("command", "args") for word in list_at(container, (key,))]


def _check_program(pod: Json, container: Json, words: list[str]) -> None:
    spec = pod["spec"]
    if container["command"][0] != MARKER:
        return  # The operator asks whether the replacement of an injected pod would be admitted.
    if not words or not words[0] or words[0].startswith("-"):
        refuse_container(
            spec,
            container,
            f"{MARKER} must be followed by the program, as in {EXAMPLE}; it replaces the entry point of the image, and "
            "takes its own options from variables such as LEADERLEASE_ONCE_PER",
        )
    if (names := lease_names(pod["metadata"])) != (pod["metadata"]["labels"][LABEL_INJECT],):
        why = f"a singleton holds one lease, but the pod asks for {', '.join(names) or 'none'}"
        refuse_container(spec, container, f"{why}; name one, and only in its label")
    # A pod with a UID exists already, so it has this label from the operator, and its replacement will not.
    if LABEL_ROLE in pod["metadata"]["labels"] and not pod["metadata"].get("uid"):
        why = f"the operator sets the label {LABEL_ROLE}, so a standby would get requests, or leave its workload"
        refuse_container(
            spec, container, f"{why}; remove it from the pod and from matchLabels, and keep it only in the Service"
        )
    if value_at(container, ("lifecycle", "postStart")):
        why = "a postStart hook would also run in a standby, where its failure kills the container"
        refuse_container(spec, container, f"{why}; remove it, or move its work into a script that starts the program")


def refuse_container(spec: Json, container: Json, why: str) -> NoReturn:
    """Raise a ``BadField`` about a container of ``spec``."""
    raise BadField(container_path(spec, container), f"container {container.get('name')!r}: {why}")


def about_program(container: Json) -> Iterator[str]:
    """Yield the warnings for a singleton's container."""
    where = f"container {container.get('name')!r}"
    for name, share in SHARES.items():
        limit = value_at(container, ("resources", "limits", name))
        if 0 < (quantity(str(limit)) or 0) < LIMIT_MIN_MIB * MIB:
            yield (
                f"{where}: the wrapper needs {share} of the {name} limit {limit}: leave room for it; a limit of "
                f"{LIMIT_MIN_MIB}Mi or more gets no warning"
            )
    added, dropped = (
        {str(one).upper().removeprefix("CAP_") for one in list_at(container, ("securityContext", "capabilities", key))}
        for key in ("add", "drop")
    )
    if "SETUID" in added and dropped & {"KILL", "ALL"} and not added & {"KILL", "ALL"}:
        yield (
            f"{where}: if the program changes its user, the wrapper cannot stop it, and each handover kills the "
            "container: add the capability KILL"
        )


def trial_s(spec: Json) -> int:
    """Return how long a pod may lead without being ready. Call this before :func:`add_wrapper` replaces its probes."""

    def needs_s(container: Json) -> int:
        delay_s = max(probe_number(container, kind, "initialDelaySeconds", 0) for kind in KINDS)
        period_s = probe_number(container, "readinessProbe", "periodSeconds", PROBE_PERIOD_S)
        successes = probe_number(container, "readinessProbe", "successThreshold", 1)
        # A rare probe gets two chances.
        return delay_s + startup_s(container) + max(TRIAL_S, 2 * period_s * successes)

    return max(map(needs_s, spec["containers"]))


def add_wrapper(spec: Json, container: Json, *, copier: Json, verdict_file: str = "") -> None:
    """Give a singleton's container the wrapper, in place.

    Args:
        copier: The image and the security context of the init container.
        verdict_file: Where the pod has the operator's verdict, if it is ready as a standby only by that.

    Raises:
        BadField: A probe is malformed, or the pod uses a name or a path of the wrapper.
    """
    _check_place(spec, container)
    try:
        wrap_probes(container, needs_readiness=not is_batch(spec), verdict_file=verdict_file)
    except ConfigError as error:
        refuse_container(spec, container, str(error))
    container["command"] = [*singleton.command(singleton.WRAPPER), *container["command"][1:]]
    address = {"name": singleton.VARIABLE_ADDRESS, "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}
    # The kubelet would kill a program that ignores its signal. Its rollout now waits for a handover instead.
    grace = [{"name": singleton.VARIABLE_GRACE, "value": str(grace_period_s(spec))}] if verdict_file else []
    container["env"] = [address, *grace, *(container.get("env") or ())]
    container["volumeMounts"] = [
        *(container.get("volumeMounts") or ()),
        {"name": COPY, "mountPath": DIRECTORY, "readOnly": True},
        {"name": VOLUME_STATE, "mountPath": f"{DIRECTORY}/{singleton.STATE}"},
    ]
    copier = {
        "name": COPY,
        "command": ["cp", "-Rf", f"{singleton.IN_IMAGE}/.", DIRECTORY],
        **copier,
        "resources": _resources(container),
        "volumeMounts": [{"name": COPY, "mountPath": DIRECTORY}],
    }
    spec["initContainers"] = [copier, *(spec.get("initContainers") or ())]
    spec["volumes"] = [
        *(spec.get("volumes") or ()),
        {"name": COPY, "emptyDir": {}},
        {"name": VOLUME_STATE, "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
    ]


def _resources(container: Json) -> Json:
    """Return the program's resources without its devices. They keep the pod's QoS class, and satisfy a LimitRange."""
    found: Json = {}
    for kind in ("requests", "limits"):
        for name in ("cpu", *SHARES):
            if (amount := value_at(container, ("resources", kind, name))) is not None:
                found.setdefault(kind, {})[name] = amount
    return found


def _check_place(spec: Json, container: Json) -> None:
    if container["command"][0] != MARKER:
        refuse_container(
            spec, container, f"it has the command of an injected pod, but not its volumes; write {EXAMPLE}"
        )
    for one in (*containers_of(spec), *(spec.get("volumes") or ())):
        if one.get("name") in (COPY, VOLUME_STATE):
            refuse_container(
                spec, container, f"the wrapper needs the name {one['name']}; rename that container or volume"
            )
    for mount in container.get("volumeMounts") or ():
        if f"{mount.get('mountPath')}/".startswith(f"{DIRECTORY}/"):
            refuse_container(
                spec, container, f"mountPath {mount['mountPath']} is reserved for the wrapper; choose another path"
            )
