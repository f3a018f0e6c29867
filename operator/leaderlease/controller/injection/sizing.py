"""Adjusts the sidecar's resource requests and limits to satisfy pod and namespace constraints. Performs no I/O.

- Values that the API server would accept are left unchanged. Increasing a request could exceed a quota or the host's
  capacity.
- Any other value is replaced with the nearest acceptable value, unless a pod annotation sets it explicitly.
- If there are no acceptable values, the pod is rejected. The API server would also reject the pod, but its error would
  not mention the annotation to change.
- The sidecar's small request never replaces a larger one that Kubernetes would have derived from ``spec.resources``.
- A warning is issued if the pod loses its Guaranteed QoS class, or if the sidecar gets too little CPU to renew leases
  in time.
- A BestEffort pod becomes Burstable, because a sidecar without a resource request can be starved on a busy host. The
  pod stays BestEffort only if a quota would otherwise reject it.
"""

import math
import re
from collections.abc import Collection, Iterator, Mapping
from fractions import Fraction
from typing import Any, Final

import msgspec

from leaderlease.base.manifest.workloads import BadField, value_at
from leaderlease.controller.injection.error_fields import ANNOTATIONS, annotation_path
from leaderlease.controller.kube.pods import containers_of
from leaderlease.controller.kube.resource import GROUP, Json
from leaderlease.controller.kube.specs import Requirement, Selector

MIB: Final = 2**20
NAMES: Final = ("cpu", "memory")
_FIELDS: Final = tuple((kind, name) for kind in ("requests", "limits") for name in NAMES)
AMOUNT_MAX: Final = 2**63 - 1
"""The largest quantity that Kubernetes supports."""
UNITS: Final = {"cpu": 1_000, "memory": 1}
"""Factors that convert quantities to integer millicores or bytes, the units used throughout this module."""
QUANTITY_CHARS_MAX: Final = 4_300
"""Maximum length of a quantity. Python refuses to convert a number with more digits."""
LOST_CLASS: Final = "the sidecar makes this Guaranteed pod Burstable"

_QUANTITY = re.compile(r"(\d+(?:\.\d+)?)(m|k|M|G|T|Ki|Mi|Gi|Ti)?\Z")
_NUMBER = re.compile(r"\d{0,20}\.?\d{1,20}([eE][-+]?\d{1,2})?\Z")
"""Matches additional number formats that Kubernetes accepts in quantities, such as ``.5`` and ``129e6``."""
_FACTORS: Final = {
    "m": Fraction(1, 1000),
    "": Fraction(1),
    "k": Fraction(10**3),
    "M": Fraction(10**6),
    "G": Fraction(10**9),
    "T": Fraction(10**12),
    "Ki": Fraction(2**10),
    "Mi": Fraction(2**20),
    "Gi": Fraction(2**30),
    "Ti": Fraction(2**40),
}


class Needs(msgspec.Struct, frozen=True, kw_only=True):
    """The limits that a kind of sidecar needs, for ``cpu`` and ``memory``.

    Attributes:
        usual: Its default limits when a policy requires a limit.
        lowest: Its lowest usable limits. Below them, it renews leases too late or is OOM-killed.
    """

    usual: Mapping[str, int]
    lowest: Mapping[str, int]

    @property
    def advice(self) -> str:
        """What to do if a LimitRange allows less than the lowest limits."""
        cpu, memory = (_text(name, self.usual[name]) for name in NAMES)
        return f"let the LimitRange allow it {cpu} of CPU and {memory} of memory"


OF_SIDECAR: Final = Needs(usual={"cpu": 100, "memory": 64 * MIB}, lowest={"cpu": 50, "memory": 48 * MIB})
OF_ENDPOINT: Final = Needs(usual={"cpu": 500, "memory": 256 * MIB}, lowest={"cpu": 100, "memory": 64 * MIB})
"""All requests of the program to the API server pass through a Lease endpoint (L19)."""


class Policies(msgspec.Struct, frozen=True):
    """The LimitRanges and ResourceQuotas of a namespace, as returned by the API server."""

    limit_ranges: tuple[Json, ...] = ()
    quotas: tuple[Json, ...] = ()


class _Bounds(msgspec.Struct, frozen=True, kw_only=True):
    """The range of CPU or memory settings that the API server would accept for the sidecar.

    Attributes:
        least: The minimum for both request and limit.
        ratio: The maximum ratio of limit to request, in thousandths.
        default: The limit that a LimitRange gives to a container without one.
        share: The part of ``spec.resources`` that remains for the sidecar's request.
    """

    least: int
    request_most: float
    limit_most: float
    ratio: int | None
    default: int | None
    needs_limit: bool
    share: float

    def exceeds_ratio(self, request: int, limit: int) -> bool:
        # Use floating point, to match the API server's calculation.
        return self.ratio is not None and (not request or not limit or limit / request * 1_000 > self.ratio)

    def usual_limit(self, name: str, needs: Needs) -> int | None:
        """Return the sidecar's standard limit for the resource ``name``, clamped to the allowed range.

        Return None if the clamped limit is too low to run the sidecar.
        """
        limit = int(min(max(needs.usual[name], self.least), self.limit_most))
        return limit if limit >= needs.lowest[name] else None

    def accepts(self, request: int, limit: int | None) -> bool:
        if not self.least <= request <= min(self.request_most, self.share):
            return False
        if limit is None:
            return not self.needs_limit
        return request <= limit <= self.limit_most and not self.exceeds_ratio(request, limit)


def quantity(text: str) -> Fraction | None:
    """Parse a Kubernetes quantity such as ``64Mi``. Return None if the quantity is invalid."""
    found = _QUANTITY.match(text) if len(text) <= QUANTITY_CHARS_MAX else None
    return Fraction(found[1]) * _FACTORS[found[2] or ""] if found else None


def fit(
    spec: Json, wanted: Json, fixed: Collection[str], policies: Policies, needs: Needs = OF_SIDECAR
) -> tuple[Json, list[str]]:
    """Adjust the sidecar's requests and limits to the pod and its namespace, and return them with any warnings.

    Args:
        spec: The pod spec, without the sidecar.
        wanted: The desired requests and limits, from the annotations and defaults.
        fixed: The names of the pod's annotations, without the prefix. Values set by these annotations are not adjusted.
        policies: The LimitRanges and ResourceQuotas in the pod's namespace.
        needs: The limits that this kind of sidecar needs.

    Raises:
        BadField: No values satisfy all constraints.
    """
    demanded = _required_by_quotas(spec, policies.quotas, "NotBestEffort")
    is_best_effort = not any(_amount(one, kind, name) for one in _all_resources(spec) for kind, name in _FIELDS)
    is_free = not any(key.startswith("resources-") for key in fixed)
    if is_best_effort and is_free and demanded - _required_by_quotas(spec, policies.quotas, "BestEffort"):
        return {}, [
            "the sidecar requests no CPU or memory and can lose leases on a busy host, because a ResourceQuota admits "
            "this pod only as BestEffort: give all its containers resources"
        ]
    found = {kind: dict(values) for kind, values in wanted.items()}
    warnings = []
    usual = {}
    for name in NAMES:
        bounds = _bounds(spec, name, policies, is_demanded=f"limits.{name}" in demanded)
        usual[name] = bounds.usual_limit(name, needs)
        request, limit = _amount(found, "requests", name) or 0, _amount(found, "limits", name)
        limit = bounds.default if limit is None else limit
        if not bounds.accepts(request, limit):
            request, limit = _nearest(name, bounds, request, limit, fixed=fixed, needs=needs)
            found["requests"][name] = _text(name, request)
            found["limits"] |= {} if limit is None else {name: _text(name, limit)}
        if name == "cpu" and request == bounds.share == 0:
            warnings.append("the sidecar requests no CPU and can lose leases: raise spec.resources.requests.cpu by 10m")
        if name == "cpu" and limit and limit < needs.lowest[name]:
            advice = (
                f"set the annotation {GROUP}/resources-limits-cpu to {usual[name]}m" if usual[name] else needs.advice
            )
            warnings.append(f"the sidecar's CPU limit is {limit}m, so it can lose leases: {advice}")
    return found, [*warnings, *_warn_if_burstable(spec, found, usual, needs)]


def cpu_limit(spec: Json, resources: Json, policies: Policies) -> float:
    """Return how many millicores a sidecar with these resources may use in this pod, or infinity."""
    own = _amount(resources, "limits", "cpu")
    if own is None:
        own = _bounds(spec, "cpu", policies, is_demanded=False).default
    return min(own or math.inf, _amount(spec.get("resources"), "limits", "cpu") or math.inf)


def kept_reservation(spec: Json) -> Json:
    """Return the fields of a pod spec without the sidecar that must change so that the sidecar lowers no request.

    A pod-level limit is also the pod's request, but only if neither the pod nor a container has one. Kubernetes applies
    that rule to the pod with its sidecar: always after ``leaderlease inject``, and since 1.37 also after the webhook.
    """
    implied = {
        name: limit
        for name in NAMES
        if (limit := value_at(spec, ("resources", "limits", name))) is not None
        if value_at(spec, ("resources", "requests", name)) is None and not _has_container_request(spec, name)
    }
    requests = value_at(spec, ("resources", "requests")) or {}
    if not implied or not isinstance(requests, dict):
        return {}
    return {"resources": spec["resources"] | {"requests": requests | implied}}


def _nearest(
    name: str, bounds: _Bounds, request: int, limit: int | None, *, fixed: Collection[str], needs: Needs
) -> tuple[int, int | None]:
    """Return the values closest to ``request`` and ``limit`` that satisfy ``bounds``."""
    keys = [f"resources-{kind}-{name}" for kind in ("requests", "limits")]
    is_request_free, is_limit_free = (key not in fixed for key in keys)
    lowest = min(needs.lowest[name], needs.lowest[name] if limit is None else limit)
    if is_request_free:
        request = int(min(max(request, bounds.least), bounds.request_most, bounds.share))
    if limit is None and bounds.needs_limit:
        limit = needs.usual[name]
    if limit is not None and is_limit_free:
        if bounds.ratio:
            limit = min(limit, max(needs.usual[name], request * bounds.ratio // 1_000))
        limit = int(min(max(limit, request), bounds.limit_most))
    if limit is not None and is_request_free:
        if bounds.ratio:
            request = max(request, limit * 1_000 // bounds.ratio)
            request += bounds.exceeds_ratio(request, limit)
        request = min(request, limit)
    if not bounds.accepts(request, limit) or (limit is not None and limit < lowest):
        raise BadField(
            next((annotation_path(f"{GROUP}/{key}") for key in keys if key in fixed), ANNOTATIONS),
            f"annotations {GROUP}/{keys[0]} and {keys[1]}: the sidecar's {name} resources do not satisfy the "
            f"constraints ({', '.join(_allowed(name, bounds))}). The limit must be unset or at least "
            f"{_text(name, needs.lowest[name])}; set both annotations to allowed values, or relax the constraints",
        )
    return request, limit


def _allowed(name: str, bounds: _Bounds) -> Iterator[str]:
    for what, amount in (
        ("the pod's spec.resources allows a request of at most", bounds.share),
        ("a LimitRange requires at least", bounds.least or math.inf),
        ("a LimitRange allows at most", min(bounds.request_most, bounds.limit_most)),
    ):
        if amount < math.inf:
            yield f"{what} {_text(name, int(amount))}"
    if bounds.ratio:
        yield f"a LimitRange allows a limit of at most {bounds.ratio / 1_000:g} times the request"


def _bounds(spec: Json, name: str, policies: Policies, *, is_demanded: bool) -> _Bounds:
    items = [item for one in policies.limit_ranges for item in value_at(one, ("spec", "limits")) or ()]

    def amounts(scope: str, field: str, unit: int = 0) -> list[int]:
        found = (_amount(item, field, name, unit) for item in items if item.get("type") == scope)
        return [amount for amount in found if amount is not None]

    def most(kind: str) -> float:
        # A LimitRange for pods compares spec.resources instead of the containers, if the pod has it.
        of_pod = amounts("Pod", "max") if _amount(spec.get("resources"), kind, name) is None else []
        left = [max(0, min(of_pod) - _total(spec, kind, name))] if of_pod else []
        return min([*amounts("Container", "max"), *left], default=math.inf)

    ratio = min(amounts("Container", "maxLimitRequestRatio", 1_000), default=None)
    budget = _request(spec.get("resources"), name)
    return _Bounds(
        least=max(amounts("Container", "min"), default=0),
        request_most=most("requests"),
        limit_most=most("limits"),
        ratio=ratio,
        default=next(iter(amounts("Container", "default")), None),
        needs_limit=is_demanded or ratio is not None,
        share=math.inf if budget is None else max(0, budget - _total(spec, "requests", name)),
    )


def _required_by_quotas(spec: Json, quotas: tuple[Json, ...], quality: str) -> set[str]:
    """Return the requests and limits that ResourceQuotas require every container to specify.

    ``quality`` is the quota scope to assume for the pod, either ``BestEffort`` or ``NotBestEffort``.
    """
    if _has_own_resources(spec):
        return set()
    scopes = {quality: "", "NotTerminating" if spec.get("activeDeadlineSeconds") is None else "Terminating": ""}
    scopes |= {"PriorityClass": spec["priorityClassName"]} if spec.get("priorityClassName") else {}
    found: set[str] = set()
    for quota in (one.get("spec") or {} for one in quotas):
        required = [Requirement(scope, "Exists") for scope in quota.get("scopes") or ()]
        for one in value_at(quota, ("scopeSelector", "matchExpressions")) or ():
            required.append(Requirement(one["scopeName"], one["operator"], tuple(one.get("values") or ())))
        if Selector(match_expressions=tuple(required)).matches(scopes):
            found |= {key for key in quota.get("hard") or () if key.rpartition(".")[2] in NAMES}
    return found


def _warn_if_burstable(spec: Json, ours: Json, usual: Mapping[str, int | None], needs: Needs) -> Iterator[str]:
    """Yield a warning if the sidecar changes the pod's QoS class from Guaranteed to Burstable.

    ``usual`` contains the limits to recommend in the warning.
    """
    if _has_own_resources(spec):
        containers = [{"restartPolicy": "Always", "resources": ours}, *(spec.get("initContainers") or ())]
        injected = spec | kept_reservation(spec) | {"initContainers": containers}
        if _is_guaranteed_as_whole(spec) and not _is_guaranteed_as_whole(injected):
            yield (
                f"on Kubernetes 1.37 and later, {LOST_CLASS}: set equal spec.resources.limits and requests for both "
                "cpu and memory"
            )
    elif all(_is_guaranteed(one.get("resources")) for one in containers_of(spec)) and not _is_guaranteed(ours):
        cpu, memory = usual["cpu"], usual["memory"]
        if cpu is None or memory is None:
            yield f"{LOST_CLASS}: {needs.advice}"
        else:
            yield (
                f"{LOST_CLASS}: set the annotations {GROUP}/resources-requests-cpu and resources-limits-cpu to "
                f"{_text('cpu', cpu)}, and resources-requests-memory and resources-limits-memory to "
                f"{_text('memory', memory)}"
            )


def _is_guaranteed(resources: Any) -> bool:
    return all((limit := _amount(resources, "limits", name)) and limit == _request(resources, name) for name in NAMES)


def _is_guaranteed_as_whole(spec: Json) -> bool:
    """Return whether ``spec.resources`` is Guaranteed once Kubernetes 1.37 has derived its missing values."""
    for name in NAMES:
        request, limit = (_amount(spec["resources"], kind, name) for kind in ("requests", "limits"))
        if request is None:
            request = _total(spec, "requests", name) if _has_container_request(spec, name) else limit
        if limit is None and all(_amount(one.get("resources"), "limits", name) for one in containers_of(spec)):
            limit = max(request or 0, _total(spec, "limits", name))
        if not limit or limit != request:
            return False
    return True


def _has_container_request(spec: Json, name: str) -> bool:
    """Return whether a container has a request for a resource, even one of 0, or a limit that implies one."""
    fields = [("resources", kind, name) for kind in ("requests", "limits")]
    return any(value_at(one, field) is not None for one in containers_of(spec) for field in fields)


def _has_own_resources(spec: Json) -> bool:
    return any(_amount(spec.get("resources"), kind, name) is not None for kind, name in _FIELDS)


def _all_resources(spec: Json) -> list[Any]:
    return [one.get("resources") for one in (spec, *containers_of(spec))]


def _total(spec: Json, kind: str, name: str) -> int:
    """Return the pod's effective request or limit for a resource, computed from its containers as Kubernetes does."""

    def amount(container: Json) -> int:
        resources = container.get("resources")
        return (_request(resources, name) if kind == "requests" else _amount(resources, kind, name)) or 0

    running = peak = 0
    for container in spec.get("initContainers") or ():
        peak = max(peak, running + amount(container))
        running += amount(container) if container.get("restartPolicy") == "Always" else 0
    return max(peak, running + sum(map(amount, spec.get("containers") or ())))


def _request(resources: Any, name: str) -> int | None:
    """Return the request for the resource ``name``, falling back to its limit if no request is set."""
    found = _amount(resources, "requests", name)
    return _amount(resources, "limits", name) if found is None else found


def _amount(owner: Any, field: str, name: str, unit: int = 0) -> int | None:
    """Parse the quantity ``owner[field][name]`` into millicores or bytes.

    If ``unit`` is given, multiply the quantity by ``unit`` instead. Return None if the quantity is missing or has an
    unsupported format.
    """
    value = value_at(owner, (field, name))
    text = str(value) if isinstance(value, str | int | float) else ""
    found = Fraction(text) if _NUMBER.match(text) else quantity(text)
    return None if found is None else min(AMOUNT_MAX, math.ceil(found * (unit or UNITS[name])))


def _text(name: str, amount: int) -> str:
    if name == "cpu":
        return f"{amount}m"
    return str(amount) if amount % MIB else f"{amount // MIB}Mi"
