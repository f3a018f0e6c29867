"""Test levels that need extra tools or time, and how they are skipped when a prerequisite is missing.

A test without a level marker is ``fast``, and ``make test`` runs it everywhere. A module of another level starts with a
marker such as ``pytestmark = pytest.mark.process`` and calls ``require`` for each prerequisite. If one is missing, the
test is skipped, and the summary has a line about it.

``LEADERLEASE_REQUIRE=process,e2e`` turns skips in those levels into failures. It also fails a full run that executed no
test of such a level, so CI cannot pass without testing. CI also names ``fast``, because no other level would run a test
that ``make test`` skips.
"""

import os
from collections.abc import Mapping

import pytest

REQUIRE_VARIABLE = "LEADERLEASE_REQUIRE"

FAST = "fast"
"""The marker for every test that belongs to no other level."""

NOT_PROVED = "NOT PROVED"
"""Text in an xfail reason that means the machine was too busy for the test. The summary lists these tests."""

HOW_TO_ENABLE: Mapping[str, str] = {
    "process": "run as root, with iproute2, iptables, util-linux, strace, faketime, systemd, prometheus, postgresql",
    "chart": "needs Helm on PATH, which make chart installs with micromamba, mamba or conda",
    "apiserver": "needs Helm, kube-apiserver and etcd on PATH, which make apiserver installs with micromamba",
    "e2e": "needs a disposable Kubernetes cluster, which make e2e starts as root",
    "certmanager": "needs a kube-apiserver and cert-manager's controllers, which make certmanager builds with Go",
    "electors": "needs a kube-apiserver and programs with election libraries, which make electors builds with Go",
    "model": "needs the TLA+ model checker: install a Java runtime and run spec/fetch-tla2tools",
    "browser": "needs Chromium on PATH (Debian: chromium), and axe-core, which make browser downloads",
    "compat": "needs git and the commits of the earlier releases: use a full clone, or run git fetch --unshallow",
    "thorough": "needs only Python; takes several minutes",
    "fuzz": "needs only Python; takes a minute",
    "mutants": "needs only Python; takes several minutes",
    "nightly": "takes several hours",
}
"""Instructions for enabling each level that may be unavailable on a machine."""


def required_levels(environ: Mapping[str, str] = os.environ) -> frozenset[str]:
    """Return the test levels that must not be skipped, as listed in ``LEADERLEASE_REQUIRE``.

    Raises:
        ValueError: The variable names an unknown level. Ignoring a typo could silently skip tests in CI.
    """
    names = frozenset(name.strip() for name in environ.get(REQUIRE_VARIABLE, "").split(",") if name.strip())
    if unknown := names - {FAST, *HOW_TO_ENABLE}:
        raise ValueError(f"{REQUIRE_VARIABLE}: no such level: {', '.join(sorted(unknown))}")
    return names


def level_of(item: pytest.Item) -> str:
    """Return the test level with which ``item`` is marked, or ``FAST`` if it has none.

    Levels that require a tool take precedence over levels that only take extra time.
    """
    marks = {mark.name for mark in item.iter_markers()}
    return next((level for level in HOW_TO_ENABLE if level in marks), FAST)


def require(level: str, condition: object, why: str) -> None:
    """Skip the calling test, fixture or module unless ``condition`` is true.

    If the test level is required, fail instead of skipping.

    Args:
        level: The test level, which must be a key of ``HOW_TO_ENABLE``.
        condition: Whether this machine meets the prerequisite.
        why: The reason to show in the skip message, such as "not root" or "no iptables".
    """
    if level not in HOW_TO_ENABLE:
        raise ValueError(f"no such level: {level}")
    if condition:
        return
    reason = f"{level}: {why}"
    if level in required_levels():
        pytest.fail(f"{reason} ({REQUIRE_VARIABLE} names {level}; {HOW_TO_ENABLE[level]})", pytrace=False)
    pytest.skip(reason, allow_module_level=True)
