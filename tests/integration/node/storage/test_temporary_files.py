"""Tests that a node writes only to its data directory, because all other directories are read-only in Kubernetes."""

import os
import subprocess
import sys
from pathlib import Path

LARGE_TRANSACTION = """
import pathlib, queue, sys
from leaderlease.node.storage.sqlite import open_storage
from support.disks import record

ends = queue.SimpleQueue()
storage = open_storage(pathlib.Path(sys.argv[1]), lambda call: call(), ends.put)
keys = [f"l/{number}" for number in range(5_000)]
for key in keys:
    storage.append(record(key, 1), lambda: None)

def change_many_pages():  # runs in the writing thread, so that all of this is one batch
    for key in keys[::20]:
        storage.append(record(key, 2), lambda: None)
    storage.drop(keys[:1], lambda: ends.put(None))

storage.append(record("l/last", 1), change_many_pages)
error = ends.get()
storage.close()
sys.exit(error)
"""


def test_large_transaction_creates_no_temporary_file(tmp_path: Path) -> None:
    """SQLite unlinks temporary files immediately, so the test checks the modification time of their directory."""
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    os.utime(temporary, (0, 0))
    command = [sys.executable, "-c", LARGE_TRANSACTION, str(tmp_path / "data")]
    subprocess.run(
        command, env={**os.environ, "SQLITE_TMPDIR": str(temporary)}, cwd=Path(__file__).parents[3], check=True
    )
    assert temporary.stat().st_mtime == 0
