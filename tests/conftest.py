"""Test levels, markers, and the summary of what a run did not test."""

import contextlib
import logging
import os
import sys
import tempfile
from collections import Counter
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

# A busy machine must not cause test failures.
settings.register_profile("patient", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("patient")

TESTS = Path(__file__).parent
SCRATCH = TESTS.parent / "build" / "tmp"

# Keep the files of tests and their subprocesses out of the system's temporary directory, even after a crash.
SCRATCH.mkdir(parents=True, exist_ok=True)
os.environ["TMPDIR"] = tempfile.tempdir = str(SCRATCH)

# importlib mode adds nothing to sys.path; the helpers are imported as `support.…`.
if str(TESTS) not in sys.path:
    sys.path.insert(0, str(TESTS))
pytest.register_assert_rewrite("support", "e2e.harness")

from support import levels, signals  # noqa: E402  (after the path is set)

_ran: Counter[str] = Counter()
"""Level -> tests that passed."""


def pytest_configure(config: pytest.Config) -> None:
    """Register markers, reject misspelled test levels early, and make sure that processes can receive signals."""
    hears = contextlib.ExitStack()
    hears.enter_context(signals.heard())
    config.add_cleanup(hears.close)
    config.addinivalue_line("markers", f"{levels.FAST}: every test that is of no other level")
    config.addinivalue_line("markers", "longer: make nightly runs it, too, and for longer")
    config.addinivalue_line("markers", "variant: a further case of a feature, which make nightly runs instead of CI")
    for level, how in levels.HOW_TO_ENABLE.items():
        config.addinivalue_line("markers", f"{level}: {how}")
    if config.option.markexpr == levels.FAST and config.pluginmanager.hasplugin("xdist"):
        config.pluginmanager.import_plugin("support.schedule")
    _ran.clear()
    try:
        levels.required_levels()
    except ValueError as error:
        raise pytest.UsageError(str(error)) from error


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Add the ``fast`` marker to tests that have no test level, so that `-m fast` selects them."""
    for item in items:
        if levels.level_of(item) == levels.FAST:
            item.add_marker(levels.FAST)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Record the test level in the report, and turn a skip into a failure if that level is required.

    The level is stored in the report because another process may read it.
    """
    report = yield
    report.level = level = levels.level_of(item)
    if report.skipped and not hasattr(report, "wasxfail") and level in levels.required_levels():
        report.outcome = "failed"
        how = levels.HOW_TO_ENABLE.get(level, "mark the test with the level that has what it needs")
        report.longrepr = f"skipped, but {levels.REQUIRE_VARIABLE} names {level}: {_reason(report)} ({how})"
    return report


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Count passed tests. Under xdist, this hook runs in the process that prints the summary."""
    if report.when == "call" and report.passed:
        _ran[report.level] += 1


def _reason(report: pytest.TestReport) -> str:
    if isinstance(report.longrepr, tuple):
        return str(report.longrepr[2]).removeprefix("Skipped: ")
    return str(report.longrepr)


def _missed(config: pytest.Config) -> list[str]:
    """Return the required test levels in which no test passed.

    The result is empty for a partial run such as `pytest tests/unit/rules`, which omits other levels on purpose.
    """
    if config.args_source is not pytest.Config.ArgsSource.TESTPATHS or config.option.collectonly:
        return []
    return [level for level in sorted(levels.required_levels()) if not _ran[level]]


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """Fail the run if a required test level has no passing test."""
    # An xdist worker runs only some of the tests.
    if exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED) and not hasattr(
        session.config, "workerinput"
    ):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED if _missed(session.config) else exitstatus


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """List the levels and tests that were skipped or not run, and how to run each level."""
    by_level: dict[str, Counter[str]] = {}
    others: Counter[str] = Counter()
    for report in terminalreporter.getreports("skipped"):
        if not isinstance(report, pytest.TestReport) or report.level == levels.FAST:
            others[_reason(report)] += 1
        else:
            by_level.setdefault(report.level, Counter())[_reason(report).removeprefix(f"{report.level}: ")] += 1
    lines = [
        f"{level}: {reasons.total()} skipped ({', '.join(sorted(reasons))}); {levels.HOW_TO_ENABLE[level]}"
        for level, reasons in sorted(by_level.items())
    ]
    lines += [f"{count} skipped: {reason}" for reason, count in sorted(others.items())]
    lines += [
        f"{report.nodeid}: {report.wasxfail}"
        for report in terminalreporter.getreports("xfailed")
        if levels.NOT_PROVED in report.wasxfail
    ]
    if config.option.markexpr == levels.FAST and not config.option.collectonly:
        lines += [
            f"{level}: not run; make {level} ({how})"
            for level, how in levels.HOW_TO_ENABLE.items()
            if not _ran[level] and level not in levels.required_levels().union(by_level)
        ]
    lines += [
        f"{level}: FAILED, {levels.REQUIRE_VARIABLE} names it, but none of its tests ran to the end"
        for level in _missed(config)
    ]
    if lines:
        terminalreporter.section("not tested", sep="-")
        for line in lines:
            terminalreporter.write_line(line)


@pytest.fixture
def caplog(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> pytest.LogCaptureFixture:
    """Make the SDK wait for its logging thread, so that records are captured even on a busy machine.

    The SDK does not wait while that thread is behind. So first deliver what earlier tests have left in its queue.
    """
    from leaderlease.background.relay import _backlog

    _backlog.worker.submit(lambda: None)  # starts the thread, if an earlier test has prevented that
    assert _backlog.worker.join(60.0)
    monkeypatch.setattr("leaderlease.background.worker.allowance_s", lambda *_: 60.0)
    return caplog


@pytest.fixture(autouse=True)
def own_log() -> Generator[None]:
    """Restore the root logger after each test, because in-process commands log to streams that pytest closes."""
    root = logging.getLogger()
    before, level = root.handlers[:], root.level
    yield
    root.handlers[:] = before
    root.setLevel(level)
