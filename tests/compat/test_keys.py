"""Every release stores a key under the same name. Otherwise two releases would grant it at once.

Never change or remove a line of ``samples/keys.json``. Its hashes come from ``sha256sum``.
"""

import json
from pathlib import Path

from compat.mixed import LATEST, mixed_quorum
from compat.promises import PROMISES, changed
from leaderlease import blocking
from leaderlease.base.parsing.names import stored_name
from support.durations import LONG_LEASE
from support.releases import unpack
from support.waiting import PATIENCE_S

STORED = json.loads((Path(__file__).parent / "samples" / "keys.json").read_text())


def test_p1_stored_name_of_a_key_never_changes() -> None:
    for key, stored in STORED.items():
        assert stored_name(f"shop/jobs/{key}") == stored_name(f"shop/jobs/{stored}") == f"shop/jobs/{stored}"
    found = {key: stored_name(f"shop/jobs/{key}") for key in STORED}
    PROMISES.check("keys", "stored names", found, changed("stored name of "))


def test_p1_latest_release_grants_each_key_under_the_same_name(tmp_path: Path) -> None:
    with (
        mixed_quorum(tmp_path, (unpack(LATEST),)) as quorum,
        blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client,
    ):
        client.declare("shop/jobs", keys=True, duration=LONG_LEASE)
        for key in STORED:
            assert client.try_acquire(f"shop/jobs/{key}", "alice")
        assert {info.name for info in client.list("shop/jobs/")} == {f"shop/jobs/{one}" for one in STORED.values()}
