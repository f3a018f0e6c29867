"""The test levels that need more than Python or more than minutes, and what happens when a machine lacks it.

A test without the marker of a level is ``fast``: ``make test`` runs it everywhere. A module of another level begins
with ``pytestmark = pytest.mark.process`` and calls ``require`` for what it needs; where that is missing, the test is
skipped, with one line at the end of the run. ``LEADERLEASE_REQUIRE=process,e2e`` makes a skip in the named levels a
failure, and a run of all tests that ran none of such a level, too: CI cannot pass by not testing.
"""

import os
from collections.abc import Mapping

import pytest

REQUIRE_VARIABLE = "LEADERLEASE_REQUIRE"

FAST = "fast"
"""Marks every test that is of no level."""

NOT_PROVED = "NOT PROVED"
"""In the reason of an expected failure: the machine was too busy for this test. The end of the run lists it."""

HOW_TO_ENABLE: Mapping[str, str] = {
    "process": "run as root, with iproute2, iptables, util-linux, strace, faketime, systemd, prometheus, postgresql",
    "chart": "needs Helm on PATH, which make chart installs with micromamba, mamba or conda",
    "apiserver": "needs Helm, kube-apiserver and etcd on PATH, which make apiserver installs with micromamba",
    "e2e": "needs a disposable Kubernetes cluster, which make e2e starts as root",
    "certmanager": "needs a kube-apiserver and cert-manager's controllers, which make certmanager builds with Go",
    "model": "needs the TLA+ model checker: install a Java runtime and run spec/fetch-tla2tools",
    "compat": "needs git and the commits of the earlier releases: use a full clone, or run git fetch --unshallow",
    "thorough": "needs only Python; takes several minutes",
    "fuzz": "needs only Python; takes a minute",
    "mutants": "needs only Python; takes several minutes",
    "nightly": "takes several hours",
}
"""Every level that a machine may lack, with the sentence that says how to enable it."""


def required_levels(environ: Mapping[str, str] = os.environ) -> frozenset[str]:
    """Return the levels that must not be skipped.

    Raises:
        ValueError: the variable names a level that does not exist. A typing error must not weaken CI.
    """
    names = frozenset(name.strip() for name in environ.get(REQUIRE_VARIABLE, "").split(",") if name.strip())
    if unknown := names - HOW_TO_ENABLE.keys():
        raise ValueError(f"{REQUIRE_VARIABLE}: no such level: {', '.join(sorted(unknown))}")
    return names


def level_of(item: pytest.Item) -> str:
    """Return the first level that a marker names, or ``FAST``: what is long in another level is of that one."""
    return next((level for level in HOW_TO_ENABLE if item.get_closest_marker(level)), FAST)


def require(level: str, condition: object, why: str) -> None:
    """Skip the calling test, fixture or module unless ``condition`` holds; fail if the level is required.

    Args:
        level: a key of ``HOW_TO_ENABLE``.
        condition: truthy if this machine has what the test needs.
        why: what is missing, for the skip line: "not root", "no iptables".
    """
    if level not in HOW_TO_ENABLE:
        raise ValueError(f"no such level: {level}")
    if condition:
        return
    reason = f"{level}: {why}"
    if level in required_levels():
        pytest.fail(f"{reason} ({REQUIRE_VARIABLE} names {level}; {HOW_TO_ENABLE[level]})", pytrace=False)
    pytest.skip(reason, allow_module_level=True)
