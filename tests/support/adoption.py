"""Objects of a controller that elects on a Lease, for the tests of ``kubectl leaderlease adopt``."""

import re
from datetime import UTC, datetime
from typing import Any

LABELS = {"app": "x"}
CONTAINERS = [{"name": "app", "image": "app"}]


def workload(kind: str = "StatefulSet", name: str = "x", namespace: str = "shop", **pod: Any) -> dict[str, Any]:
    """Return a workload whose pods have ``LABELS``, and the fields ``pod`` in their spec."""
    selector = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["x"]}]}
    template = {"metadata": {"labels": LABELS}, "spec": {"containers": CONTAINERS, **pod}}
    spec = {"selector": selector, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}


def lease(key: str = "shop/lock", holder: str = "x-1", **changes: Any) -> dict[str, Any]:
    """Return a Lease of 137 s that was just renewed."""
    namespace, name = key.split("/")
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    spec = {"holderIdentity": holder, "leaseDurationSeconds": 137, "renewTime": now, **changes}
    return {"metadata": {"name": name, "namespace": namespace}, "spec": spec}


def commands_in(output: str) -> list[str]:
    """Return the commands in the comments, in order."""
    return re.findall(r"^# {6}(.*)$", output, re.MULTILINE)
