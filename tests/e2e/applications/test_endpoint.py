"""An unmodified kube-controller-manager moves its election to the quorum and back, in ordinary rolling updates."""

from e2e.harness.stock import Start
from support.documented import type_in

STEADY_S = 6.0
"""Three renewals of the program."""


def test_stock_controller_rolls_in_writes_no_lease_and_rolls_back(manager: Start) -> None:
    controller = manager(has_endpoint=False)
    controller.leader(has_endpoint=False)
    before = controller.writes(STEADY_S)
    assert before, "the audit log does not show the program's renewals"

    type_in("\n".join(controller.adoption()))
    controller.wait_rolled_out()
    inside = controller.leader(has_endpoint=True)
    controller.wait_reason("QuorumElects")
    assert controller.writes(STEADY_S) == []
    assert controller.reigns.current() is inside
    assert controller.is_sealed()

    controller.undo()
    outside = controller.leader(has_endpoint=False)
    controller.wait_reason("ApiServerElects")
    assert controller.real_lease()["spec"]["holderIdentity"].startswith(outside.pod)
    print(f"seconds without a leader: {controller.gap_before(inside)} in, {controller.gap_before(outside)} out")
