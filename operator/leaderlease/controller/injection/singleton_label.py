"""Translates the label of a singleton into the injection label and the marker. Performs no I/O.

The label asks for more than the marker does: its standbys are ready only by the operator's verdict (see
``leases/trials.py``), and its workload is reviewed (see ``singleton_workloads``). A pod with the label is never
skipped, because its program would then work beside the leader.
"""

import shlex
from typing import Final

import msgspec

from leaderlease.base.manifest.workloads import BadField, list_at, replaced, value_at
from leaderlease.base.parsing.names import LABEL_FORM, is_label
from leaderlease.base.parsing.values import refuse
from leaderlease.controller.injection.error_fields import annotation_path, container_path, located
from leaderlease.controller.injection.singleton import check_markers, refuse_container
from leaderlease.controller.kube.pods import (
    MESH_PROXIES,
    accepted_by,
    containers_of,
    is_batch,
    is_windows,
    sidecar_state,
    singleton_container,
)
from leaderlease.controller.kube.resource import (
    ANNOTATION_ACCEPT,
    ANNOTATION_COMMAND,
    ANNOTATION_DEFAULT_CONTAINER,
    DIRECT,
    LABEL_INJECT,
    LABEL_SINGLETON,
    SIDECAR,
    Json,
)
from leaderlease.conventions.singleton import MARKER

LABEL_PATH: Final = ("metadata", "labels", LABEL_SINGLETON)
VARIABLE_ONCE: Final = "LEADERLEASE_ONCE"
FIXED_VARIABLES: Final = ("LEADERLEASE_LEASE", "LEADERLEASE_IDENTITY")
"""The operator finds the pod for a trial by the label's lease and by the pod's name."""


def has_label(pod: Json) -> bool:
    """Return whether a pod or a pod template has the label, with any value."""
    return value_at(pod, LABEL_PATH) is not None


def is_wrapped(pod: Json) -> bool:
    """Return whether a singleton has been injected."""
    program = singleton_container(pod.get("spec") or {})
    return program is not None and program["command"][0] != MARKER and sidecar_state(pod) == DIRECT


def translate(pod: Json) -> Json:
    """Return a copy of a pod or template with the injection label and the marker, or ``pod`` if it lacks the label.

    Raises:
        BadField: The pod cannot run as a singleton. The message says what to change.
    """
    if not has_label(pod) or is_wrapped(pod):
        return pod
    labels = {**pod["metadata"]["labels"], LABEL_INJECT: _lease(pod["metadata"]["labels"])}
    pod = {**pod, "metadata": {**pod["metadata"], "labels": labels}}
    _check_accept(pod)
    _check_state(pod)
    spec = pod["spec"]
    if (program := singleton_container(spec)) is not None:
        command = program["command"]
    else:
        check_markers(pod)  # It refuses a marker in any other place.
        program = _only_program(pod)
        words = program.get("command") or _annotated_command(pod, program)
        command = words if words[:1] == [MARKER] else [MARKER, *words]
    marked = {**program, "command": command}
    names = [one.get("name") for one in program.get("env") or ()]
    if is_batch(spec):
        # Otherwise a Job that loses the lease would start its program again, which only its controller may do.
        once = [] if VARIABLE_ONCE in names else [{"name": VARIABLE_ONCE, "value": "true"}]
        marked["env"] = [*(program.get("env") or ()), *once]
    elif fixed := [name for name in FIXED_VARIABLES if name in names]:
        why = f"with the label {LABEL_SINGLETON}, the pod competes under its own name for the lease in that label"
        refuse_container(spec, program, f"{why}; remove the variable {fixed[0]}")
    translated: Json = replaced(pod, {container_path(spec, program): marked})
    return translated


def _lease(labels: Json) -> str:
    name: str = labels[LABEL_SINGLETON]
    if name in ("true", "false") or not is_label(name):
        with located(LABEL_PATH):
            refuse(f"label {LABEL_SINGLETON}", name, f"the name of one LeaderLease, of {LABEL_FORM}, such as cache")
    if labels.get(LABEL_INJECT, name) != name:
        raise BadField(
            ("metadata", "labels", LABEL_INJECT),
            f"label {LABEL_INJECT} is {labels[LABEL_INJECT]!r}, but {LABEL_SINGLETON} is {name!r}; remove one of them",
        )
    return name


def _check_accept(pod: Json) -> None:
    if invalid := accepted_by(pod).invalid:
        with located(annotation_path(ANNOTATION_ACCEPT)):
            refuse(f"annotation {ANNOTATION_ACCEPT}", invalid[0], "claim/NAME or service/NAME, separated by commas")


def _check_state(pod: Json) -> None:
    """Refuse a pod that injection would leave as it is."""
    if not list_at(pod, ("spec", "containers")):
        raise BadField(("spec", "containers"), f"label {LABEL_SINGLETON}: the pod has no containers; add the program")
    if is_windows(pod["spec"]):
        raise BadField(LABEL_PATH, f"label {LABEL_SINGLETON}: a singleton requires Linux; use the SDK in this pod")
    if sidecar_state(pod) == DIRECT or any(one.get("name") == SIDECAR for one in containers_of(pod["spec"])):
        raise BadField(
            LABEL_PATH,
            f"label {LABEL_SINGLETON}: the pod already has a container named {SIDECAR}, or the volumes of an earlier "
            "injection; remove them, or put the label into the original manifest",
        )


def _only_program(pod: Json) -> Json:
    """Return the container to wrap. A wrong guess would leave the real program running in every pod."""
    containers: list[Json] = pod["spec"]["containers"]
    programs = [one for one in containers if one.get("name") not in MESH_PROXIES] or containers
    if len(programs) > 1:
        names = [str(one.get("name")) for one in programs]
        if (default := value_at(pod, annotation_path(ANNOTATION_DEFAULT_CONTAINER))) not in names:
            raise BadField(
                ("spec", "containers"),
                f"only one container can be the singleton, and the others run in every pod: set the pod annotation "
                f"{ANNOTATION_DEFAULT_CONTAINER} to {' or '.join(names)}",
            )
        return programs[names.index(default)]
    return programs[0]


def _annotated_command(pod: Json, program: Json) -> list[str]:
    """Return the words of the annotation ``command``, which has one of the two forms of a Dockerfile."""
    path = annotation_path(ANNOTATION_COMMAND)
    text = (value_at(pod, path) or "").strip()
    try:
        words = msgspec.json.decode(text, type=list[str]) if text.startswith("[") else shlex.split(text)
    except (msgspec.DecodeError, ValueError) as error:
        # The value is not shown, because a command line can contain a password.
        allowed = 'words as in a shell, or a JSON list such as ["/app", "serve"]'
        raise BadField(path, f"annotation {ANNOTATION_COMMAND}: {error}; it must be {allowed}") from error
    has_args = bool(list_at(program, ("args",)))
    # An empty list says that the image has no entry point, so the arguments begin with the program.
    if not words and not (text and has_args):
        refuse_container(
            pod["spec"],
            program,
            f"it has no command, and the image's is unknown here; write the Entrypoint{'' if has_args else ' and Cmd'} "
            f"that `docker inspect {program.get('image')}` shows into command, or into the pod annotation "
            f"{ANNOTATION_COMMAND}",
        )
    return words
