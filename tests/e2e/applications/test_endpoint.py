"""An unmodified kube-controller-manager moves its election to the quorum and back, in ordinary rolling updates."""

import pytest

from e2e.harness.report import Report
from e2e.harness.stock import Start

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(420)]

STEADY_S = 6.0
"""Three renewals of the program."""


def test_stock_controller_rolls_in_writes_no_lease_and_rolls_back(manager: Start, report: Report) -> None:
    controller = manager(has_endpoint=False)
    controller.leader(has_endpoint=False)
    before = controller.writes(STEADY_S)
    assert before, "the audit log does not show the program's renewals"

    controller.declare()
    controller.roll_in()
    inside = controller.leader(has_endpoint=True)
    controller.wait_reason("QuorumElects")
    assert controller.writes(STEADY_S) == []
    assert controller.reigns.current() is inside
    assert controller.is_sealed()

    controller.undo()
    outside = controller.leader(has_endpoint=False)
    controller.wait_reason("ApiServerElects")
    assert controller.real_lease()["spec"]["holderIdentity"].startswith(outside.pod)
    report.add(
        "31 Lease endpoint, in and out",
        leaderless_in_s=controller.gap_before(inside),
        leaderless_out_s=controller.gap_before(outside),
        reigns=len(controller.reigns.all),
    )
