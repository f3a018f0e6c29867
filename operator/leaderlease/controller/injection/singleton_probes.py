"""Turns the probes and the ``preStop`` hook of a singleton into calls of its probe script. Performs no I/O.

``run/singleton/probe.py`` describes the arguments. The kubelet still counts the failures and sets the pace.
A pod can pin an older image, so a new word stands only where that script skips it, or in a variable.
"""

from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import quote

import msgspec

from leaderlease.base.manifest.workloads import value_at
from leaderlease.controller.kube.pods import PROBE_PERIOD_S
from leaderlease.controller.kube.resource import Json
from leaderlease.conventions import singleton
from leaderlease.errors import ConfigError

KINDS: Final = ("startupProbe", "livenessProbe", "readinessProbe")
ACTIONS: Final = ("exec", "httpGet", "tcpSocket", "grpc")
SCRIPT_START_S: Final = 2
"""What each timeout grows by, because the script shares the container's CPU limit."""
GRPC_START_S: Final = 3
"""What it grows by further for a ``grpc`` action, whose library takes four times as long to load as the script."""
OWN_READINESS: Final = {"initialDelaySeconds": 1, "periodSeconds": 5}
"""The pace for a container without a readiness probe. It gets one, so that pods that reach no node stop a rollout."""
KUBELET_HEADERS: Final = {"User-Agent": "kube-probe/1", "Accept": "*/*"}


class _Command(msgspec.Struct):
    command: list[Any]


class _Header(msgspec.Struct):
    name: str
    value: str = ""


class _Address(msgspec.Struct, rename="camel"):
    port: int | str
    host: str | None = None
    path: str | None = None
    scheme: str | None = None
    http_headers: list[_Header] | None = None
    service: str | None = None
    mode: str | None = None


class _Sleep(msgspec.Struct):
    seconds: int = 0


class _Probe(msgspec.Struct, rename="camel"):
    """A probe or a hook. As in Kubernetes, 0 selects the default."""

    exec: _Command | None = None
    http_get: _Address | None = None
    tcp_socket: _Address | None = None
    grpc: _Address | None = None
    sleep: _Sleep | None = None
    initial_delay_seconds: int | None = None
    period_seconds: int | None = None
    timeout_seconds: int | None = None
    failure_threshold: int | None = None


class _Lifecycle(msgspec.Struct, rename="camel"):
    pre_stop: _Probe | None = None
    stop_signal: str | None = None


def probe_number(container: Json, kind: str, key: str, default: int) -> int:
    """Return a number of a probe, or ``default`` if it is not a positive one."""
    found = value_at(container, (kind, key))
    return found if isinstance(found, int) and found > 0 else default


def startup_s(container: Json) -> int:
    """Return how long a container's startup probe may fail after its initial delay, or 0 if it has none."""
    tries = probe_number(container, "startupProbe", "failureThreshold", 3) if container.get("startupProbe") else 0
    return tries * probe_number(container, "startupProbe", "periodSeconds", PROBE_PERIOD_S)


def wrap_probes(container: Json, *, needs_readiness: bool, verdict_file: str = "") -> None:
    """Replace the probes and the hook of a container, in place.

    Args:
        verdict_file: An absolute path. If it is given, a standby is ready only while that file says ``STANDBY_READY``.

    Raises:
        ConfigError: A probe is malformed, or names a port that the container does not have.
    """
    probes = {kind: _read(container[kind], _Probe, kind) for kind in KINDS if container.get(kind)}
    timeouts = {kind: probe.timeout_seconds or 1 for kind, probe in probes.items()}
    checks = {kind: _check(container, probe, kind, timeouts[kind]) for kind, probe in probes.items()}
    timeouts |= {kind: timeouts[kind] + GRPC_START_S for kind, probe in probes.items() if probe.grpc}
    once = ["once", *checks["startupProbe"]] if "startupProbe" in probes else []

    liveness = _delayed(probes["livenessProbe"], checks["livenessProbe"]) if "livenessProbe" in probes else once
    readiness = checks.get("readinessProbe", once)
    pace = container.get("livenessProbe") or {}
    tries_s = startup_s(container)
    original = container.pop("startupProbe", None)
    if startup := probes.get("startupProbe"):
        first = _delayed(startup, once)
        liveness = _both(first, liveness, excused_s=(startup.initial_delay_seconds or 0) + tries_s)
        readiness = _both(first, readiness)
        # A startup probe often has a period of 1 s, which would now apply for as long as the pod runs.
        pace = pace or {key: value for key, value in original.items() if key == "terminationGracePeriodSeconds"}
    if readiness or needs_readiness:
        timeout_s = timeouts.get("readinessProbe", 0) + timeouts.get("startupProbe", 0) or 1
        readiness_pace = container.get("readinessProbe") or OWN_READINESS
        container["readinessProbe"] = _call(readiness_pace, ["readiness", *readiness], timeout_s)
    if liveness:
        timeout_s = max(timeouts.get("livenessProbe", 1), timeouts.get("startupProbe", 1))
        container["livenessProbe"] = _call(pace, ["liveness", *liveness], timeout_s)

    _wrap_lifecycle(container)
    if verdict_file:
        _set_variable(container, singleton.VARIABLE_VERDICT_FILE, verdict_file)


def _wrap_lifecycle(container: Json) -> None:
    """Give every container a hook. Nothing else tells the wrapper that a signal is the image's ``STOPSIGNAL``."""
    original = container.get("lifecycle") or {}
    lifecycle = _read(original, _Lifecycle, "lifecycle")
    hook = lifecycle.pre_stop or _Probe()
    check = []
    if hook.exec or hook.http_get:
        check = _check(container, hook, "preStop", 0)
    elif hook.sleep:
        python = singleton.command(singleton.PROBE)[:-1]
        check = ["exec", "0", *python, "-c", f"import time; time.sleep({hook.sleep.seconds})"]
    container["lifecycle"] = {**original, "preStop": _call({}, ["preStop", *check], None)}
    if lifecycle.stop_signal:
        _set_variable(container, singleton.VARIABLE_STOP_SIGNAL, lifecycle.stop_signal)


def _set_variable(container: Json, name: str, value: str) -> None:
    """Set a variable, unless the container does. Server-side apply refuses a name that appears twice."""
    own = container.get("env") or []
    if all(one.get("name") != name for one in own):
        container["env"] = [{"name": name, "value": value}, *own]


def _read[T](value: Any, shape: type[T], kind: str) -> T:
    try:
        return msgspec.convert(value, shape)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{kind}: {error}") from error


def _call(original: Json, words: list[Any], timeout_s: int | None) -> Json:
    kept = {key: value for key, value in original.items() if key not in ACTIONS}
    timeout = {} if timeout_s is None else {"timeoutSeconds": timeout_s + SCRIPT_START_S}
    return {"exec": {"command": [*singleton.command(singleton.PROBE), *words]}, **kept, **timeout}


def _both(first: list[Any], second: list[Any], *, excused_s: int = 0) -> list[Any]:
    return ["startup", str(excused_s), str(len(first)), *first, *second]


def _delayed(probe: _Probe, check: list[Any]) -> list[Any]:
    return ["after", str(probe.initial_delay_seconds), *check] if probe.initial_delay_seconds else check


def _check(container: Json, probe: _Probe, kind: str, timeout_s: int) -> list[Any]:
    if probe.exec is not None and probe.exec.command:
        return ["exec", str(timeout_s), *probe.exec.command]
    if (address := probe.http_get or probe.tcp_socket or probe.grpc) is None:
        raise ConfigError(f"{kind}: it has no action; give it an exec command, httpGet, tcpSocket or grpc")
    ports = {one["name"]: one["containerPort"] for one in container.get("ports") or () if one.get("name")}
    if isinstance(address.port, str) and address.port not in ports:
        raise ConfigError(
            f"{kind}: the container has no port named {address.port!r}; use a number, or one of its names: "
            f"{', '.join(ports) or 'none'}"
        )
    place = [str(timeout_s), address.host or "", str(ports.get(address.port, address.port))]
    words = ["tcp", *place] if probe.http_get is None else [(address.scheme or "http").lower(), *place, *_get(address)]
    if address is probe.grpc:
        # A script that lacks the first action skips it, and still checks the port.
        words = _both(["grpcs" if address.mode == "TLS" else "grpc", *place, address.service or ""], words)
    # The kubelet expands $(NAME) in the command of a probe, but not in a network action, nor in a hook.
    return words if kind == "preStop" else [word.replace("$", "$$") for word in words]


def _get(address: _Address) -> Iterator[str]:
    """Yield the target and the headers of the kubelet's request. An empty value removes one of its own headers."""
    yield quote("/" + (address.path or "").partition("#")[0].removeprefix("/"), safe="%/?:@!$&'()*+,;=[]")
    own = address.http_headers or []
    names = {header.name.lower() for header in own}
    yield from (f"{name}: {value}" for name, value in KUBELET_HEADERS.items() if name.lower() not in names)
    yield from (f"{one.name}: {one.value}" for one in own if one.value or one.name.title() not in KUBELET_HEADERS)
