"""Without the admission policy, as on Kubernetes 1.29, ``replaces`` is refused and the old election goes on (L24)."""

import pytest

from leaderlease.client.blocking.client import Client
from support.mirror import World
from support.operators import Replica
from support.seals import Migrating
from support.tables import first_in_ci


@pytest.mark.parametrize("exists", first_in_ci([True, False]))
def test_lease_is_not_touched_without_the_policy(world: World, operator: Replica, client: Client, exists: bool) -> None:
    app = Migrating(world)
    assert not exists or app.elect("")
    before = app.lease()
    app.start_pod("new-1")
    app.apply()
    app.wait_for("PolicyMissing")
    assert "Kubernetes 1.30" in app.message()
    assert (app.lease(), app.finalizers, client.declared()[app.name].replaces) == (before, [], "")
    assert (app.condition("Ready"), app.elect("old")) == (("False", "PolicyMissing"), True)
    world.delete()
