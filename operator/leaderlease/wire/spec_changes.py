"""Decides whether a declaration may replace the present one. Performs no I/O.

- A writer may omit a rule to keep it or to remove it, so neither happens silently. Only the writer knows what it has
  omitted. So it checks that itself, and then replaces only the generation that it has checked.
- A set keeps its kind and count, and the name of a lease that is in use becomes no set (P12). The nodes check both.
- A user must withdraw a single lease before it becomes a set, because shards that were declared by mistake could never
  be taken back. The operator need not: the kind of a LeaderLease is immutable, so that object was created again.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from leaderlease.errors import ConfigError
from leaderlease.paxos.lease import DURATION_DEFAULT_MS
from leaderlease.wire.spec import EXTRA_FIELDS, LOCK_DELAY, MODE, Spec, check_spec, closed

RULES: Final = ("duration_ms", *(field.attribute for field in (LOCK_DELAY, MODE, *EXTRA_FIELDS)), "identities")
"""The fields that every writer can name."""
RULES_OF_PROGRAMS: Final = ("service_accounts", "pods", "source")
"""The fields for which the command ``declare`` has no option."""
DEFAULTS: Final = Spec(DURATION_DEFAULT_MS)
KIND: Final = ("keys", "shards")


class Writer(NamedTuple):
    """A way to declare a lease by hand, with the words of its refusals.

    Attributes:
        rules: The fields that it can set. A declaration keeps its other fields.
        explain: Returns the refusal, given the declaration that would keep the omitted fields, and those fields.
        closing: What makes it remove ``replaces``.
    """

    rules: Collection[str]
    explain: Callable[[Spec, Sequence[str]], str]
    closing: str


def changed(name: str, *, before: Spec | None, asked: Spec, named: Collection[str], writer: Writer) -> Spec:
    """Return the declaration to write: ``before`` with the ``named`` fields of ``asked``, and with the asked kind.

    Raises:
        ConfigError: A rule that does not have its default now is not named, or the result cannot keep ``replaces``.
    """
    if before is None or (asked.is_set and kind_refusal(before, asked)):
        return asked  # The nodes refuse another kind or count, and say what to do.
    kept: dict[str, Any] = {
        field: getattr(before, field) for field in Spec.__struct_fields__ if field not in (*named, *KIND)
    }
    spec = replace(asked, **kept)
    if omitted := [field for field in writer.rules if field in kept and kept[field] != getattr(DEFAULTS, field)]:
        raise ConfigError(writer.explain(spec, omitted))
    if spec.replaces:
        check_spec(closed(spec))
        try:
            check_spec(spec)
        except ConfigError as error:
            raise ConfigError(f"{name}: {error}; with {writer.closing}, its Lease endpoints elect nobody") from None
    return spec


def with_kind(current: Spec | None, asked: Spec) -> Spec:
    """Return ``asked``, with the kind and count of the current declaration if it omits them."""
    return asked if current is None or asked.is_set else replace(asked, keys=current.keys, shards=current.shards)


def kind_refusal(before: Spec | None, spec: Spec) -> str:
    """Return why ``spec``, a result of :func:`with_kind`, may not replace ``before``, or an empty string if it may."""
    if before is None or not spec.is_set or (spec.source and not before.is_set):
        return ""
    advice = "stop its holders, then use a new name" + ("" if before.shards else " or withdraw it first")
    if (spec.keys, spec.shards) != (before.keys, before.shards):
        return f"{_field(spec)}: it is declared as {_kind(before)}, and cannot become {_kind(spec)}; {advice}"
    try:
        check_spec(spec)
    except ConfigError as error:
        return f"it remains {_kind(before)} ({error}); for a single lease, {advice}"
    return ""


def is_new_set(before: Spec | None, spec: Spec) -> bool:
    """Return whether a write takes a name that a single lease may be using."""
    return spec.is_set and (before is None or not before.is_set)


def use_refusal(spec: Spec, *, holder: str | None, candidates: Sequence[str]) -> str:
    """Return why a single lease may not become the set ``spec``, which would elect no successor, or an empty string."""
    if holder is None and not candidates:
        return ""
    use = f"{candidates[0]} waits for" if holder is None else f"{holder} holds"
    return (
        f"{_field(spec)}: {use} it as a single lease, so it cannot become {_kind(spec)}; use a new name, or stop its "
        "holder and candidates and wait until it is vacant"
    )


def _field(spec: Spec) -> str:
    return "keys" if spec.keys else "shards"


def _kind(spec: Spec) -> str:
    if spec.shards:
        return f"a set of {spec.shards} shard{'s' if spec.shards > 1 else ''}"
    return "a set of keys" if spec.keys else "a single lease"
