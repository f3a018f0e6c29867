"""Settings and fixtures for the tests of every level."""

import argparse
import contextlib
import logging
import os
import sys
import tempfile
import zlib
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

# Neither a busy machine nor chance may decide a result. `make nightly` selects the profile with new examples.
settings.register_profile("fixed", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=True)
settings.register_profile("random", settings.get_profile("fixed"), derandomize=False, print_blob=True)
settings.load_profile("fixed")

TESTS = Path(__file__).parent
SCRATCH = TESTS.parent / "build" / "tmp"

# Keep the files of tests and their subprocesses out of the system's temporary directory, even after a crash.
SCRATCH.mkdir(parents=True, exist_ok=True)
os.environ["TMPDIR"] = tempfile.tempdir = str(SCRATCH)

# importlib mode adds nothing to sys.path; the helpers are imported as `support.…`.
if str(TESTS) not in sys.path:
    sys.path.insert(0, str(TESTS))
pytest.register_assert_rewrite("support", "e2e.harness")

from support import signals  # noqa: E402  (after the path is set)


def _share(text: str) -> tuple[int, int]:
    number, _, count = text.partition("/")
    if not (number.isdecimal() and count.isdecimal() and 1 <= int(number) <= int(count)):
        raise argparse.ArgumentTypeError(f"invalid value {text!r}: must be NUMBER/COUNT, from 1/4 to 4/4 for example")
    return int(number), int(count)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--share", type=_share, default=(1, 1), help="run only this share of the cases, such as 2/4")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Apply ``--share``. A case's name decides its share, so that it stays there when other cases are added."""
    number, count = config.getoption("share")
    items[:] = [item for item in items if zlib.crc32(item.nodeid.encode()) % count == number - 1]


def pytest_configure(config: pytest.Config) -> None:
    """Make sure that the processes of the tests can receive signals."""
    hears = contextlib.ExitStack()
    hears.enter_context(signals.heard())
    config.add_cleanup(hears.close)


@pytest.fixture
def caplog(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> pytest.LogCaptureFixture:
    """Make the SDK wait for its logging thread, so that records are captured even on a busy machine.

    The SDK does not wait while that thread is behind. So first deliver what earlier tests have left in its queue.
    """
    from leaderlease.base.background.log_relay import _backlog

    _backlog.worker.submit(lambda: None)  # starts the thread, if an earlier test has prevented that
    assert _backlog.worker.join(60.0)
    monkeypatch.setattr("leaderlease.base.background.worker.allowance_s", lambda *_: 60.0)
    return caplog


@pytest.fixture(autouse=True, scope="session")
def no_state_of_the_user(tmp_path_factory: pytest.TempPathFactory) -> Generator[None]:
    """Keep the default of ``--known-clusters`` out of the home directory, where it would fail the next run."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        patch.delenv("STATE_DIRECTORY", raising=False)
        yield


@pytest.fixture(autouse=True)
def own_log() -> Generator[None]:
    """Restore the root logger after each test, because in-process commands log to streams that pytest closes."""
    root = logging.getLogger()
    before, level = root.handlers[:], root.level
    yield
    root.handlers[:] = before
    root.setLevel(level)
