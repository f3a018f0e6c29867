"""Finds a ``leaderlease run`` that would never start its command, because the pod gets a sidecar.

In doubt, the pod passes. The wrapper then says the same when it starts (see ``run/sidecar.py``).
"""

import posixpath
import shlex
from collections.abc import Collection, Iterator, Sequence
from itertools import islice, pairwise
from typing import Final

from leaderlease.base.manifest.workloads import BadField, list_at
from leaderlease.base.parsing.values import shown
from leaderlease.controller.injection.error_fields import container_path
from leaderlease.controller.kube.endpoint_names import ANNOTATION_ENDPOINT
from leaderlease.controller.kube.pods import containers_of, lease_names, singleton_container
from leaderlease.controller.kube.resource import ANNOTATION_SIDECAR, Json
from leaderlease.conventions.singleton import MARKER

PROGRAM: Final = "leaderlease"
SHELLS: Final = frozenset({"sh", "ash", "bash", "dash", "zsh"})
SCRIPT_CHARS_MAX: Final = 16 << 10
"""A longer script is not read, because the webhook must answer quickly."""
RUNS_MAX: Final = 8
"""How many wrappers of one container are checked, for the same reason."""
OWN_NAMESPACE: Final = frozenset({".", "$(POD_NAMESPACE)", "$POD_NAMESPACE", "${POD_NAMESPACE}"})
WITH_VALUE: Final = frozenset({"--lease", "--identity", "--once-per", "--timezone", "--wait"})
"""Flags whose value often comes from a variable. After any other word, a variable may stand for more options."""
UNKNOWN: Final = "$"
"""Stands for a value that only the running container knows."""


def check_wrappers(pod: Json, *, namespace: str, endpoints: Collection[str]) -> None:
    """Check a pod that is about to get a sidecar at the quorum with ``endpoints``.

    Raises:
        BadField: A container's ``leaderlease run`` names no lease or one of the sidecar's, or a key of one
            without the nodes, and no annotation says what the pod is to get.
    """
    if not {ANNOTATION_SIDECAR, ANNOTATION_ENDPOINT}.isdisjoint(pod["metadata"].get("annotations") or ()):
        return
    if singleton_container(pod["spec"]) is not None:
        return
    ours = {f"{space}/{name}" for space in (namespace, *OWN_NAMESPACE) for name in lease_names(pod["metadata"])}
    for container in containers_of(pod["spec"]):
        words = _words(container)
        for options in islice(_runs(words), RUNS_MAX):
            lease = _setting(container, words, options, "lease")
            nodes = _setting(container, words, options, "endpoints")
            is_same_quorum = not nodes or any(one in endpoints for one in nodes.replace(",", " ").split())
            if not lease or (lease in ours and is_same_quorum):
                why = "a sidecar would take the lease"
            elif not nodes and "/".join(lease.split("/")[:2]) in ours:
                # The sidecar takes no key by itself, so a wrapper that is told where the nodes are can work.
                why = f"beside a sidecar it would not find the nodes for {shown(lease)}"
            else:
                continue
            raise BadField(
                container_path(pod["spec"], container),
                f"container {container.get('name')!r} uses `leaderlease run`, but {why}, so the command would never "
                f'start: set the annotation {ANNOTATION_SIDECAR}: "false" on the pod, or write {MARKER} instead, which '
                "needs nothing in the image",
            )


def _words(container: Json) -> list[str]:
    """Return a container's command line, with the words of a shell's script in place of that script."""
    words: list[str] = []
    has_shell = False
    for word in map(str, (*list_at(container, ("command",)), *list_at(container, ("args",)))):
        is_script = has_shell and any(last.startswith("-") for last in words[-1:])
        has_shell |= posixpath.basename(word) in SHELLS
        words += _split(word) if is_script and PROGRAM in word else [word]
    return words


def _split(script: str) -> list[str]:
    if len(script) > SCRIPT_CHARS_MAX:
        return []
    lexer = shlex.shlex(script.replace("\\\n", " "), posix=True, punctuation_chars=";&|")
    lexer.whitespace_split = True
    try:
        return list(lexer)
    except ValueError:
        return []


def _runs(words: Sequence[str]) -> Iterator[Sequence[str]]:
    """Yield the words between each ``leaderlease run`` and its ``--``."""
    for index, (program, command) in enumerate(pairwise(words)):
        if (posixpath.basename(program), command) == (PROGRAM, "run"):
            rest = words[index + 2 :]
            yield rest[: rest.index("--")] if "--" in rest else rest


def _setting(container: Json, words: Sequence[str], options: Sequence[str], name: str) -> str:
    """Return the value of a flag or its variable, ``UNKNOWN``, or an empty string if it is not set."""
    for word, following in pairwise([*options, UNKNOWN]):
        flag, equals, value = word.partition("=")
        if flag == f"--{name}":
            return value if equals else following
    variable = f"LEADERLEASE_{name.upper()}"
    # A script can set the variable, or pass more options.
    has_more = any(word.startswith("$") and last not in WITH_VALUE for last, word in pairwise(["", *options]))
    if has_more or any(variable in word for word in words):
        return UNKNOWN
    for one in reversed(container.get("env") or ()):
        if one.get("name") == variable:
            return UNKNOWN if "valueFrom" in one else str(one.get("value") or "")
    return UNKNOWN if container.get("envFrom") else ""
