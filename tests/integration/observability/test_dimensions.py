"""Runs every case of ``support/alerts.py`` beside other quorums, and with a fault that comes and goes.

The cases share a Prometheus, each as a quorum of its own with the same names of pods and leases. So each case is the
neighbour of many others: of quorums that are healthy, lost or unseen, and of leases with no leader, one or two.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import pytest

from support import dashboard
from support.alerts import CASES, LEASE, Case, Series
from support.staged import series as stored
from support.staged.series import SCRAPE_S, Labels

FIRING = 'ALERTS{alertstate="firing"}'
BATCHES = 3
"""promtool limits the samples of a query, so one Prometheus cannot have all cases."""
HOUR = 3600 // SCRAPE_S
_SERIES = re.compile(r"(\w+)\{(.*)\}")
_RUN = re.compile(r"(_|-?[\d.]+)([+-][\d.]+)?x(\d+)")


class Site(NamedTuple):
    """How a Prometheus tells its quorums apart.

    Attributes:
        label: The label whose value differs.
        of_sidecar: Returns the labels that each scrape job adds to a sidecar, given those of its nodes.
    """

    label: str
    of_sidecar: Callable[[Labels], list[Labels]]


SITES = {
    "two releases scrape each sidecar": Site("quorum", lambda own: [{**own, "job": job} for job in "ab"]),
    "all quorums are named default": Site("cluster", lambda own: [own]),
}


def _samples(notation: str) -> list[float | None]:
    """Return the values that promtool's notation stands for."""
    found: list[float | None] = []
    for word in notation.split():
        if not (run := _RUN.fullmatch(word)):
            found.append(None if word in ("_", "stale") else float(word))
        elif run[1] == "_":
            found += [None] * int(run[3])
        else:
            found += [float(run[1]) + step * float(run[2] or 0) for step in range(int(run[3]) + 1)]
    return found


def _placed(name: str, site: Site, place: str) -> Iterator[tuple[str, Labels]]:
    """Yield the metric and the labels of a series at a place, once for each scrape job."""
    metric, pairs = _SERIES.fullmatch(name).groups()
    labels = dict(re.findall(r'(\w+)="(.*?)"', pairs))
    own = {"quorum": "default", site.label: place}
    if "quorum" not in labels:
        yield from ((metric, labels | added) for added in site.of_sidecar(own))
    elif labels["quorum"] == "default":
        yield metric, labels | own
    else:
        yield metric, labels | own | {"quorum": f"beside {place}"}


def _store(scenes: Mapping[str, Mapping[str, list[float | None]]], site: Site) -> stored.Series:
    series = stored.Series(0)
    for place, scene in scenes.items():
        for name, values in scene.items():
            for metric, labels in _placed(name, site, place):
                series.put(metric, labels, dict(enumerate(values)))
    return series


def _seconds(case: Case) -> int:
    return 60 * int(case.at.removesuffix("m"))


def test_every_aggregation_and_join_that_keeps_the_quorum_keeps_the_cluster() -> None:
    for rule in dashboard.rules():
        for labels in re.findall(r"\b(?:by|on) \((.*?)\)", rule["expr"]):
            assert "quorum" not in labels or labels.startswith("cluster, quorum"), rule["expr"]


@pytest.mark.parametrize(
    "site",
    [
        pytest.param(site, id=name, marks=[pytest.mark.slow] if site.label == "cluster" else [])
        for name, site in SITES.items()
    ],
)
@pytest.mark.parametrize("batch", range(BATCHES))
def test_other_quorums_change_no_alert(site: Site, batch: int, tmp_path: Path) -> None:
    cases = CASES[batch::BATCHES]
    inputs: dict[str, tuple[Case, Series, tuple[str, ...]]] = {}
    for number, case in enumerate(cases):
        if not case.needs_unlabelled_sidecars:
            inputs[f"{number} {case.alert}"] = case, case.series, case.severities
            inputs |= {f"{number} {case.alert}: {why}": (case, series, ()) for why, series in case.quiet.items()}
    scenes = {place: {name: _samples(one) for name, one in series.items()} for place, (_, series, _) in inputs.items()}
    results = _store(scenes, site).ask([(FIRING, _seconds(case)) for case in cases], tmp_path, every_s=SCRAPE_S)

    def severities(place: str, case: Case) -> list[str]:
        firing = (labels for labels, _ in results[FIRING, _seconds(case)])
        own = (one for one in firing if (one.get(site.label), one["alertname"]) == (place, f"LeaderLease{case.alert}"))
        return sorted(one["severity"] for one in own)

    said = {place: severities(place, case) for place, (case, _, _) in inputs.items()}
    assert said == {place: sorted(true) for place, (_, _, true) in inputs.items()}


@pytest.mark.slow
@pytest.mark.parametrize(
    "of_sidecar",
    [
        pytest.param(lambda own: [{}], id="only the nodes have a cluster"),
        pytest.param(lambda own: [{"cluster": "the application's own"}], id="the sidecars have another"),
        pytest.param(lambda own: [{**own, "job": "a"}, {"cluster": "a", "job": "b"}], id="one release is upgraded"),
    ],
)
def test_sidecars_without_a_quorum_page_whatever_their_cluster(of_sidecar, tmp_path: Path) -> None:
    for case in (case for case in CASES if case.labels == LEASE and case.severities == ("critical",)):
        for why, series in {"": case.series, **case.quiet}.items():
            scene = {name: _samples(values) for name, values in series.items()}
            query = f'ALERTS{{alertstate="firing", alertname="LeaderLease{case.alert}"}}', _seconds(case)
            firing = _store({"a": scene}, Site("cluster", of_sidecar)).ask([query], tmp_path, every_s=SCRAPE_S)[query]
            assert len(firing) == (0 if why else 1), f"{case.alert} {why}"


def _healthy(case: Case) -> Series:
    """Return the quiet input without any fault, which is usually the first."""
    others = {"LinkDown": "it took a minute", "ProposalsFailing": "a few at a quiet time", "SetBlocked": "nobody asks"}
    return case.quiet[others.get(case.alert) or next(iter(case.quiet))]


def _alternating(name: str, case: Case, period: int) -> list[float | None]:
    """Return an hour in which a series has the value of the case for half of each period, and is healthy otherwise."""
    at = _seconds(case) // SCRAPE_S

    def step(series: Series) -> float | None:
        before, now = [*_samples(series.get(name, "_")), *[None] * (at + 1)][at - 1 : at + 1]
        return now - before if is_counter and now is not None else now

    is_counter = re.match(r"\w+(?<!acceptors)_(total|bucket)\{", name)
    states = step(_healthy(case)), step(case.series)
    values, total = [], 0.0
    for number in range(HOUR + 1):
        value = states[2 * number // period % 2]
        total += value or 0
        values.append(total if is_counter and value is not None else value)
    return values


WITHOUT_STATE = (
    *("MemberLost", "DiskStalled", "LeaderlessTooLong", "HighNumberOfLeaderChanges", "ReconcileStale", "FaultRepeats"),
    *("JobFailed", "WaitingForEra"),
)
"""These alerts count events over a window, so no state of theirs can alternate. An era begins only once."""
PLANNED = ("DrainStuck", "QuorumDegraded", "SharedHost")
"""The conditions of these alerts come and go in a rollout, or when hosts are drained."""


@pytest.mark.slow
@pytest.mark.parametrize("period", [2, 4, 16], ids=lambda period: f"every {period * SCRAPE_S} s")
def test_fault_that_comes_and_goes_raises_an_alert(period: int, tmp_path: Path) -> None:
    """The first case of each alert alternates with health."""
    cases = {case.alert: case for case in reversed(CASES) if case.alert not in WITHOUT_STATE}
    scenes = {
        alert: {name: _alternating(name, case, period) for name in {*case.series, *_healthy(case)}}
        for alert, case in cases.items()
    }
    query = f"last_over_time({FIRING}[1h])", 3600
    site = SITES["all quorums are named default"]
    fired = {
        (labels["cluster"], labels.get("fault", labels["alertname"]))
        for labels, _ in _store(scenes, site).ask([query], tmp_path, every_s=SCRAPE_S)[query]
    }
    assert [alert for alert in cases if ((alert, f"LeaderLease{alert}") in fired) == (alert in PLANNED)] == []
