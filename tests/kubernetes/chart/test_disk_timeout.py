"""The chart passes the disk timeout to the nodes, and its timeouts allow for their startup delay after a power loss."""

import json
import re

import pytest

from leaderlease.node.storage.ownership import PROOF_MAX_S, PROOF_MIN_S, PROOF_S, takeover_wait_s
from support.helm import CHART, ROOT, Helm, pick, read

HELM_TIMEOUT_S = 300
"""The default of ``helm --timeout``."""
START_S = 60
"""The time allowed for scheduling a pod, attaching its volume and starting it."""


@pytest.mark.parametrize("asked_s", [None, int(PROOF_MIN_S), int(PROOF_MAX_S)])
def test_probes_and_rollout_deadline_allow_for_a_slow_start_after_power_loss(helm: Helm, asked_s: int | None) -> None:
    """``faults/test_disk_timeout.py`` checks that ``/livez`` responds while a node waits after a power loss."""
    objects = read(helm.text({"node": {"diskTimeoutSeconds": asked_s}}))
    [node] = pick(objects, "StatefulSet")["spec"]["template"]["spec"]["containers"]
    [timeout_s] = [float(one["value"]) for one in node["env"] if one["name"] == "LEADERLEASE_DISK_TIMEOUT"]
    assert timeout_s == (asked_s or PROOF_S)
    restarting = {node[probe]["httpGet"]["path"] for probe in ("livenessProbe", "startupProbe") if probe in node}
    assert restarting == {"/livez"}
    rollout = pick(objects, "Deployment", "-rollout")
    assert rollout["spec"]["progressDeadlineSeconds"] > takeover_wait_s(timeout_s) + START_S


def test_helm_timeouts_are_long_enough_for_a_node_to_start_after_power_loss() -> None:
    assert takeover_wait_s(PROOF_S) + START_S < HELM_TIMEOUT_S
    minutes = re.search(r"helm upgrade .* --timeout (\d+)m", (ROOT / "docs" / "upgrade.md").read_text())
    assert minutes is not None
    assert takeover_wait_s(PROOF_MAX_S) + START_S < 60 * int(minutes[1])


def test_chart_and_node_accept_the_same_range_of_disk_timeouts() -> None:
    value = json.loads((CHART / "values.schema.json").read_text())["properties"]["node"]["properties"]
    assert (value["diskTimeoutSeconds"]["minimum"], value["diskTimeoutSeconds"]["maximum"]) == (
        PROOF_MIN_S,
        PROOF_MAX_S,
    )
