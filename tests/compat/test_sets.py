"""Sets in a quorum that is upgraded from 0.10.0, and under the commands of that release (P3, P12)."""

import subprocess
from pathlib import Path

import pytest

from compat.mixed import mixed_quorum, restart_as
from leaderlease import blocking
from leaderlease.errors import LeaseRefused
from leaderlease.wire.session import Spec
from support.releases import CURRENT, V0_10_0, unpack

NAME = "shop/queues"


def test_p3_set_waits_for_the_last_member_and_keeps_its_count_under_earlier_clients(tmp_path: Path) -> None:
    earlier = unpack(V0_10_0)
    with mixed_quorum(tmp_path, (earlier, CURRENT, CURRENT)) as quorum:
        old, new, _ = quorum.nodes
        for node, named in ((old, "upgrade"), (new, old.name)):
            with blocking.connect(node.endpoint) as client:
                with pytest.raises(LeaseRefused, match=named):
                    client.declare(NAME, shards=4)
                assert client.declaration(NAME).spec is None

        restart_as(quorum, old)
        with blocking.connect(old.endpoint) as client:
            client.declare(NAME, shards=4)
            for arguments in (("declare", NAME, "--duration", "60s"), ("withdraw", NAME)):
                command = [*earlier.command, *arguments, "--endpoints", new.endpoint]
                subprocess.run(command, env=earlier.environment(), check=True, timeout=60)
            assert client.declaration(NAME).spec == Spec(60_000, mode="Paused", shards=4)
            client.declare(NAME, duration="60s")

        # A member that was rolled back still votes for parts.
        restart_as(quorum, old, earlier)
        quorum.nodes[2].kill()
        with blocking.connect(new.endpoint) as client:
            assert client.acquire(f"{NAME}/3", "alice").term == 1
