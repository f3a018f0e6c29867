"""Levels, markers and the lines at the end of a run that say what was not tested."""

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

# A busy machine is no failure.
settings.register_profile("patient", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("patient")

TESTS = Path(__file__).parent
SCRATCH = TESTS.parent / "build" / "tmp"

# Whatever a test or a process below it writes, and however they end: nothing is left in the machine's own folder.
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
    """Name the markers, refuse a misspelt level before anything runs, and let every process hear signals."""
    hears = contextlib.ExitStack()
    hears.enter_context(signals.heard())
    config.add_cleanup(hears.close)
    config.addinivalue_line("markers", f"{levels.FAST}: every test that is of no other level")
    config.addinivalue_line("markers", "longer: make nightly runs it, too, and for longer")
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
    """Mark the tests of no level, so that `-m fast` selects them."""
    for item in items:
        if levels.level_of(item) == levels.FAST:
            item.add_marker(levels.FAST)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Write the level into the report, which may cross processes; a skip in a required level is a failure."""
    report = yield
    report.level = level = levels.level_of(item)
    if report.skipped and not hasattr(report, "wasxfail") and level in levels.required_levels():
        report.outcome = "failed"
        report.longrepr = (
            f"skipped, but {levels.REQUIRE_VARIABLE} names {level}: {_reason(report)} ({levels.HOW_TO_ENABLE[level]})"
        )
    return report


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Count what ran; under xdist this is called where the summary is printed."""
    if report.when == "call" and report.passed:
        _ran[report.level] += 1


def _reason(report: pytest.TestReport) -> str:
    if isinstance(report.longrepr, tuple):
        return str(report.longrepr[2]).removeprefix("Skipped: ")
    return str(report.longrepr)


def _missed(config: pytest.Config) -> list[str]:
    """Return the required levels of which no test ran to the end.

    Only a run of all folders can miss one: `pytest tests/rules` leaves the others out on purpose.
    """
    if config.args_source is not pytest.Config.ArgsSource.TESTPATHS or config.option.collectonly:
        return []
    return [level for level in sorted(levels.required_levels()) if not _ran[level]]


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """A run that missed a required level has failed."""
    # A worker of xdist has run a part only.
    if exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED) and not hasattr(
        session.config, "workerinput"
    ):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED if _missed(session.config) else exitstatus


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print one line per level that did not run or was skipped, and per other reason, with how to run it."""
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
    """Let the SDK wait for the thread of its log, as it does on a machine that is not busy."""
    monkeypatch.setattr("leaderlease.background.worker.allowance_s", lambda *_: 60.0)
    return caplog


@pytest.fixture(autouse=True)
def own_log() -> Generator[None]:
    """The log of a command that runs in this process does not outlive its test, whose streams are then closed."""
    root = logging.getLogger()
    before, level = root.handlers[:], root.level
    yield
    root.handlers[:] = before
    root.setLevel(level)
