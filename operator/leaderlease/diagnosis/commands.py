"""Builds the next command for the reader. Every word is quoted, because clients choose their own identities."""

import json
import shlex
from itertools import chain
from typing import Final

from msgspec.structs import replace

from leaderlease.base.parsing.times import format_duration
from leaderlease.diagnosis.facts import Facts, PodFacts
from leaderlease.wire.spec import EXTRA_FIELDS, LOCK_DELAY, MODE, Spec
from leaderlease.wire.spec_changes import DEFAULTS

SHOWN_S: Final = 10
"""How long the candidate of a trial leads."""


def own(facts: Facts, *words: str) -> str:
    """Return a command of the program that the reader uses: ``leaderlease``, or ``kubectl leaderlease``."""
    program = ("kubectl", "leaderlease") if facts.is_kubectl else ("leaderlease",)
    quorum = (f"--quorum={facts.quorum}",) if facts.quorum else ()
    return shlex.join((*program, *words, *facts.flags, *quorum))


def run(facts: Facts) -> str:
    """Return a command that holds the lease long enough to be seen."""
    return f"{own(facts, 'run', '--lease', facts.name)} -- sleep {SHOWN_S}"


def revoke(facts: Facts, term: int) -> str:
    """Return the command that ends a permanent lock. The plugin lacks it."""
    reader = replace(facts, is_kubectl=False, flags=(), quorum="") if facts.is_kubectl else facts
    return own(reader, "release", facts.name, "--revoke", "--term", str(term))


def kubectl(facts: Facts, *words: str) -> str:
    """Return a kubectl command in the namespace of the lease."""
    return shlex.join(("kubectl", *(facts.flags if facts.is_kubectl else ()), "-n", facts.namespace, *words))


def sidecar_log(facts: Facts, pod: str) -> str:
    """Return the command that shows the end of a sidecar's log."""
    return kubectl(facts, "logs", pod, "-c", "leaderlease", "--tail=20")


def edit_template(facts: Facts, pod: PodFacts) -> str:
    """Return the command that edits the template of a pod. If there is none, the command shows the pod."""
    return (
        kubectl(facts, "edit", pod.workload) if pod.workload else kubectl(facts, "get", "pod", pod.name, "-o", "yaml")
    )


def patch(facts: Facts, **spec: object) -> str:
    """Return the command that changes fields of the LeaderLease's spec."""
    change = json.dumps({"spec": spec}, separators=(",", ":"))
    return kubectl(facts, "patch", "leaderlease", facts.short_name, "--type=merge", "-p", change)


def declare_options(spec: Spec, before: Spec | None) -> dict[str, tuple[str, ...]]:
    """Return the options that ``declare`` needs to turn ``before`` into ``spec``, by field.

    These are all that differ from their default in either declaration, because ``declare`` refuses to omit one.
    """
    options: dict[str, tuple[str, ...]] = {
        "duration_ms": ("--duration", format_duration(spec.duration_ms)),
        "keys": ("--keys",),
        "shards": ("--shards", str(spec.shards)),
    }
    for field in (LOCK_DELAY, MODE, *EXTRA_FIELDS):
        options[field.attribute] = ("--" + field.name.replace("_", "-"), field.format(getattr(spec, field.attribute)))
    # Only a JSON list keeps commas and semicolons within an identity.
    is_printable = all(identity.isprintable() for identity in spec.identities)
    listed = ("--identity", json.dumps(spec.identities, ensure_ascii=not is_printable))
    options["identities"] = listed if spec.identities else ("--remove", "identities")
    return {
        field: words
        for field, words in options.items()
        if any(getattr(one, field) != getattr(DEFAULTS, field) for one in (spec, before or DEFAULTS))
    }


def declare(facts: Facts, spec: Spec) -> str:
    """Return the command that declares ``spec``, or an empty string if a program manages the declaration."""
    if facts.is_kubectl or spec.source:
        return ""
    options = {"duration_ms": ("--duration", format_duration(spec.duration_ms))} | declare_options(spec, facts.spec)
    words = ("declare", facts.parent, *chain.from_iterable(options.values()))
    return own(facts, *words)
