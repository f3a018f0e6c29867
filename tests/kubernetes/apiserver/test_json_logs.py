"""The JSON log of a real operator."""

from pathlib import Path

import pytest

from support.apiserver import ApiServer
from support.json_logs import having, records
from support.mirror import World, declared, start
from support.operators import Replica
from support.waiting import until

pytestmark = pytest.mark.timeout(180)


def test_operator_and_its_libraries_log_only_json(
    api: ApiServer, world: World, replicas: list[Replica], tmp_path: Path
) -> None:
    operator = start(api, replicas, tmp_path, "--log-format", "json", "--log-level", "debug")
    world.apply()
    until("declared", lambda: declared(world))
    assert operator.stop() == 0
    log = records(operator.output)
    assert having(log, holder=operator.name)[0]["term"] >= 1
    assert having(log, level="info", lease=f"{world.namespace}/billing")
    assert having(log, logger="asyncio")
