"""The commands that messages recommend to a user of the plugin."""

import pytest

from leaderlease.cli.plugin.advice import Adviser
from leaderlease.cli.plugin.kubectl import Kubectl
from leaderlease.node.lifecycle.reasons import recover_command


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("run `leaderlease quorum confirm-locks 1`", "run `kubectl leaderlease quorum confirm-locks 1`"),
        ("to step down: leaderlease transfer a/b", "to step down: kubectl leaderlease transfer a/b"),
        ("next: `leaderlease quorum add node-3`", "next: `kubectl scale leaderquorum default --replicas=N`"),
        (f"lost: `{recover_command('UUID')}`", "lost: `kubectl describe leaderquorum default`"),
        ("see `leaderlease help disks`", "see `leaderlease help disks`"),
        ("the lease a/leaderlease status", "the lease a/leaderlease status"),
    ],
)
def test_advice_names_a_command_that_works_without_endpoints(text: str, advice: str) -> None:
    advise = Adviser(Kubectl(), "default")
    assert advise(text) == advise(advice) == advice


def test_advice_reaches_the_same_cluster_and_quorum() -> None:
    advise = Adviser(Kubectl(context="my prod"), "second")
    advice = "`kubectl leaderlease '--context=my prod' --quorum=second status`"
    assert advise("`leaderlease status`") == advise(advice) == advice
