"""The check with which the other scenarios end must notice a program that runs twice."""

import pytest

from e2e.harness import kube
from e2e.harness.singletons import ALL, watched, without_wrapper
from support.checkers.history import Violation

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ALL)
@pytest.mark.usefixtures("samples")
def test_two_replicas_without_the_marker_overlap(space: str, name: str) -> None:
    with pytest.raises(Violation, match=name), watched(space) as plain:  # noqa: PT012 (the check is at the block's end)
        kube.apply(plain.workload(name, without_wrapper(plain.template(name))))
        plain.kubectl("rollout", "status", "deployment", "--timeout=120s")
