"""Pods that Istio has changed before they get our sidecar. Its webhook is usually called first, and only once."""

from typing import Any, Final

import msgspec

from leaderlease.controller.resource import Json, containers_of
from leaderlease.parsing.workloads import value_at

PROXY: Final = "istio-proxy"
REWRITTEN: Final = "/app-health/"
"""How the path of a probe begins that Istio has pointed at its proxy."""
VARIABLE_PROBES: Final = "ISTIO_KUBE_APP_PROBERS"
"""Of the proxy: a JSON object of rewritten path -> original probe."""


def original_probe(spec: Json, probe: Any) -> Any:
    """Return a probe as it was before Istio rewrote it; None if that is unknown."""
    path = value_at(probe, ("httpGet", "path"))
    proxy = next((one for one in containers_of(spec) if one.get("name") == PROXY), None)
    if proxy is None or not isinstance(path, str) or not path.startswith(REWRITTEN):
        return probe
    text = next((one.get("value") for one in proxy.get("env") or () if one.get("name") == VARIABLE_PROBES), None)
    try:
        return value_at(msgspec.json.decode(str(text)), (path,))
    except (ValueError, RecursionError):
        return None
