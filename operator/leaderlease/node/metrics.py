"""A node's Prometheus metrics, computed from its state at each scrape. Names follow etcd's where possible.

- A scrape has no side effects, and the collector does no work between scrapes.
- Per-lease series are exported for at most ``LEASE_SERIES_MAX`` leases. ``lease_series_dropped`` reports how many
  leases were omitted.
- A set has series for the sums over its parts, and neither a leader nor a term. A part has no series (P5).
- The exception is the record of a scheduled job, for at most ``JOB_SERIES_MAX`` jobs. Further ones count as omitted.
  A key can be a customer's name, so a job with a key has these series only with ``shows_keys``.
"""

import platform
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate, chain, islice
from typing import Final, NamedTuple

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from leaderlease.base.background.log_queue import DROPPED_HELP, dropped_lines
from leaderlease.base.net.tls_reload import Reloader
from leaderlease.base.parsing.names import split_part
from leaderlease.conventions.sets import seat_of, share_of
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.histogram import Durations
from leaderlease.node.engine.members.changes import MemberChanges
from leaderlease.node.engine.requests.sessions import Sessions
from leaderlease.node.engine.views.chosen import HISTORY_MAX, ChosenValues, View
from leaderlease.node.engine.views.last_renewal import timer_start_ms
from leaderlease.node.node import Node
from leaderlease.paxos.acceptor import Register
from leaderlease.paxos.register import LEASE, lease_name
from leaderlease.version import __version__
from leaderlease.wire.session import Spec
from leaderlease.wire.session.job_records import FAILED, JOBS_MAX, SUCCEEDED, JobRecord

LEASE_SERIES_MAX: Final = 500
JOB_SERIES_MAX: Final = 2 * JOBS_MAX
"""One declaration that has used up its records leaves as many series for all others."""
JOB_COUNTS_MAX: Final = 2 * LEASE_SERIES_MAX
"""For how many sets and single leases the jobs are counted. With more, one of the two kinds reports dropped series."""
JOB_RESULTS: Final = {FAILED: 1, SUCCEEDED: 2}
"""The values of ``job_result``, which is 0 for every other step."""
JOB_RESULT_NAMES: Final = ("none", "failed", "succeeded")
"""The label ``result`` for each value of ``job_result``."""
PREFIX: Final = "leaderlease_"
QUORUM_AVAILABLE_HELP: Final = "1 if this node can reach a majority."
SEAT_SILENT_MS: Final = 11_000
"""Every live candidate renews its seat within this time. Nobody drains for the other seats (P19)."""


def registry_of(node: Node, *, shows_keys: bool = False) -> CollectorRegistry:
    """Create a Prometheus registry that exposes the node's metrics."""
    registry = CollectorRegistry()
    registry.register(NodeCollector(node, shows_keys=shows_keys))
    return registry


class NodeCollector(Collector):
    """Collects the Prometheus metrics of one node."""

    def __init__(self, node: Node, *, shows_keys: bool) -> None:
        self._node = node
        self._shows_keys = shows_keys

    def describe(self) -> list[Metric]:
        """Return no descriptions, because the set of metrics depends on the node's state."""
        return []

    def collect(self) -> Iterator[Metric]:
        """Yield every metric of this node."""
        info = {"version": __version__, "python": platform.python_version()}
        yield _gauge("build_info", "Version of the running software, as a label.", [(1, info)])
        yield _counter("log_lines_dropped", DROPPED_HELP, dropped_lines())
        if self._node.certificates is not None:
            yield from _certificates(self._node.certificates)
        sessions = self._node.sessions
        is_waiting = sessions is None and self._node.is_founding_new_era
        yield _gauge("waiting_for_era", "1 while this node waits to begin a new era.", int(is_waiting))
        if sessions is None:
            # This node has lost its disk, or waits to begin an era.
            yield _gauge("quorum_available", QUORUM_AVAILABLE_HELP, 0)
            return
        yield from _counters(sessions)
        yield from _quorum(self._node, sessions)
        jobs = _survey_jobs(sessions.jobs.known(), shows_keys=self._shows_keys)
        yield from _job_counts(jobs.counts, sessions.job_records.failed_s)
        yield from _jobs(jobs.shown)
        yield from _leases(sessions, jobs_dropped=jobs.dropped)
        stats = sessions.driver.stats
        storage = sessions.driver.storage
        stats.committed(storage.fsync_seconds())
        phases = [(durations, {"phase": phase}) for phase, durations in stats.phase_seconds.items()]
        yield _histogram(
            "phase_duration_seconds", "Time from the first message of a Paxos phase until a majority answered.", phases
        )
        yield _histogram(
            "failover_seconds",
            "Time from the end of one holder to the next, as seen by this node.",
            [(stats.failover_seconds, {})],
        )
        yield _histogram("fsync_duration_seconds", "Duration of disk commits.", [(stats.fsync_seconds, {})])


def _counters(sessions: Sessions) -> Iterator[Metric]:
    stats = sessions.driver.stats
    yield _counter("ballots_started", "Ballots started by this node.", stats.ballots_started)
    rejected = [(count, {"reason": reason}) for reason, count in stats.ballots_rejected.items()]
    yield _counter("ballots_rejected", "Ballots of this node that another member rejected.", rejected)
    yield _counter("proposals_committed", "Values accepted by a majority.", stats.proposals_committed)
    yield _counter(
        "proposals_failed", "Proposed values that are not known to be accepted by a majority.", stats.proposals_failed
    )
    yield _counter(
        "proposals_preempted", "Failed proposals that gave way to a later ballot.", stats.proposals_preempted
    )
    yield _gauge("proposals_pending", "Proposals in progress.", len(sessions.driver.attempts))
    yield _counter("renewals", "Leases renewed by a majority.", stats.renewals)
    failures = [(count, {"reason": reason}) for reason, count in stats.renew_failures.items()]
    yield _counter("renew_failures", "Leases that a keepalive could not renew.", failures)
    yield _counter("expired", "Leases that expired without a release.", stats.expired)
    changes = [(count, {"reason": reason}) for reason, count in stats.leader_changes.items()]
    yield _counter("leader_changes", "New holders of single leases.", changes)
    yield _counter(
        "leaderless_seconds", "Time without a holder, as the sum over all leases.", stats.leaderless_ms / 1000
    )
    errors = [(count, {"from": origin}) for origin, count in stats.protocol_errors.items()]
    yield _counter("protocol_errors", "Connections closed because of a protocol error.", errors)
    refused = [(count, {"reason": reason}) for reason, count in stats.sessions_refused.items()]
    yield _counter("sessions_refused", "Refused client connections.", refused)
    refused = [(count, {"request": kind}) for kind, count in stats.requests_refused.items()]
    yield _counter("requests_refused", "Requests refused because the client lacks the permission.", refused)


def _quorum(node: Node, sessions: Sessions) -> Iterator[Metric]:
    driver = sessions.driver
    healthy = driver.connected & driver.quorum.members
    yield _gauge("quorum_available", QUORUM_AVAILABLE_HELP, int(driver.quorum.is_met(healthy)))
    yield _gauge("acceptors_total", "Voting members.", len(driver.quorum.members))
    yield _gauge("acceptors_healthy", "Reachable members, including this node.", len(healthy))
    yield _gauge("can_lose", "Further node failures that the quorum tolerates.", sessions.can_lose())
    yield _gauge("membership_epoch", "Epoch of the membership.", driver.epoch)
    highest = max(driver.proposer.counter, driver.acceptor.counter_max)
    yield _gauge("ballot_highest", "Highest ballot counter used or promised.", highest)
    yield _gauge("sessions", "Clients connected.", len(sessions.open_sessions))
    yield _gauge(
        "disk_stalled", "1 if the disk is too slow, so that this node grants no leases.", node.is_disk_stalled()
    )
    if node.storage is not None:
        text = "Time spent in disk writes that took longer than 2 s, including the present one."
        yield _counter("disk_stall_seconds", text, node.storage.stalls.total_s())
    is_caught_up = node.catchup is not None and node.catchup.is_caught_up()
    yield _gauge(
        "caught_up",
        "1 after this node has copied all values from the other members since its start.",
        int(is_caught_up),
    )
    copied = node.catchup.copied if node.catchup is not None else 0
    yield _counter("values_copied", "Values copied from other members.", copied)
    dropped = driver.acceptor.deferred_dropped
    yield _counter(
        "requests_dropped",
        "Requests of members that this node rejected because too many were waiting for the disk.",
        dropped,
    )
    yield from _peers(driver)
    if node.changes is not None:
        yield from _learners(driver, node.changes)


def _learners(driver: Driver, changes: MemberChanges) -> Iterator[Metric]:
    states = {one.member.name: one.state for one in changes.learners.values()}
    yield _gauge("learners", "Nodes that wait to become members.", len(states))
    behind = sum(state is None or not state.is_close for state in states.values())
    yield _gauge("learners_behind", "Learners that have not caught up with a majority.", behind)
    others = [one for one in driver.configuration.members if one.uuid != driver.member]
    lost = [(int(one.name in states and one.uuid not in driver.connected), {"peer": one.name}) for one in others]
    yield _gauge("peer_lost", "1 if a member is unreachable, and a learner with its name waits to replace it.", lost)


def _peers(driver: Driver) -> Iterator[Metric]:
    peers = [({"peer": m.name}, m.uuid) for m in driver.configuration.members if m.uuid != driver.member]
    connected = [(int(uuid in driver.connected), labels) for labels, uuid in peers]
    yield _gauge("peer_connected", "1 if a member is reachable.", connected)
    stats = [(driver.stats.peer(uuid), labels) for labels, uuid in peers]
    lost = [(one.disconnects, labels) for one, labels in stats]
    yield _counter("peer_disconnects", "Lost connections to a member.", lost)
    if stats:
        trips = [(one.round_trip_seconds, labels) for one, labels in stats]
        yield _histogram("peer_round_trip_seconds", "Round-trip time to a member.", trips)
    rates = [(rate, labels) for one, labels in stats if (rate := one.clock.error()) is not None]
    text = "How much faster a member's clock runs than this node's, over the last 10 minutes; missing in the first 10."
    yield _gauge("clock_rate_error_ppm", text, [(rate.ppm, labels) for rate, labels in rates])
    text = "Uncertainty of clock_rate_error_ppm."
    yield _gauge("clock_rate_doubt_ppm", text, [(rate.doubt_ppm, labels) for rate, labels in rates])


def _certificates(files: Reloader) -> Iterator[Metric]:
    text = "Expiry time of a certificate in use, in Unix seconds."
    ends = [(at_s, {"kind": kind}) for kind, at_s in files.ends_s().items()]
    yield _gauge("certificate_expiry_timestamp_seconds", text, ends)
    text = "1 if the current certificate files are invalid, so that older certificates stay in use."
    yield _gauge("certificate_refused", text, int(files.is_refused))
    yield _counter("certificate_reloads", "Reloads of renewed certificates.", files.reloads)


class _JobSurvey(NamedTuple):
    counts: Mapping[str, Counter[int]]
    """The jobs of each set by their ``job_result``. A job without a key is counted under its own name."""
    shown: list[tuple[str, JobRecord]]
    """The jobs that get series of their own."""
    dropped: int


def _survey_jobs(records: Iterable[tuple[str, JobRecord]], *, shows_keys: bool) -> _JobSurvey:
    counts: defaultdict[str, Counter[int]] = defaultdict(Counter)
    shown: list[tuple[str, JobRecord]] = []
    dropped = 0
    for name, record in records:
        parent, key = split_part(name)
        counts[parent][JOB_RESULTS.get(record.step, 0)] += 1
        if key and not shows_keys:
            continue
        if len(shown) < JOB_SERIES_MAX:
            shown.append((name, record))
        else:
            dropped += 1
    return _JobSurvey(counts, shown, dropped)


def _job_counts(counts: Mapping[str, Counter[int]], failed_s: Mapping[str, int]) -> Iterator[Metric]:
    shown = {name: _labels(LEASE + name) for name in islice(counts, JOB_COUNTS_MAX)}
    by_result = [
        (counts[name][value], labels | {"result": result})
        for name, labels in shown.items()
        for value, result in enumerate(JOB_RESULT_NAMES)
    ]
    yield _gauge("jobs", "Scheduled jobs of the set, by the result of their latest period.", by_result)
    text = "When this node last recorded the failure of a job of the set, in Unix seconds; 0 if not since its start."
    failures = [(failed_s.get(name, 0), labels) for name, labels in shown.items()]
    yield _gauge("jobs_last_failure_timestamp_seconds", text, failures)


def _jobs(records: Iterable[tuple[str, JobRecord]]) -> Iterator[Metric]:
    jobs = [(record, _labels(LEASE + name)) for name, record in records]
    text = "Start of the latest period in which the job has started, in Unix seconds."
    yield _gauge("job_period_start_timestamp_seconds", text, [(one.start_s, labels) for one, labels in jobs])
    text = "Result of the job in that period: 0 if there is none yet, 1 for a failure, 2 for a success."
    yield _gauge("job_result", text, [(JOB_RESULTS.get(one.step, 0), labels) for one, labels in jobs])
    # With a value of 0, a rule about the age of the latest success would fire during the first run.
    successes = [(one.succeeded_s, labels) for one, labels in jobs if one.succeeded_s]
    text = "Time of the job's latest success, in Unix seconds; missing until the first one."
    yield _gauge("job_last_success_timestamp_seconds", text, successes)


def _leases(sessions: Sessions, *, jobs_dropped: int = 0) -> Iterator[Metric]:
    driver = sessions.driver
    now_ms = driver.ports.now_ms()
    waiting = {key: len(lease.queue) for key, lease in sessions.leases.states.items() if lease.queue}
    acceptor = driver.acceptor
    declarations = sessions.declarations
    # The work must not grow with the vacant leases: there may be a million, and keepalives wait meanwhile.
    held = acceptor.count_held(now_ms)
    registers = acceptor.registers
    refused = {LEASE + name: count for name, count in sessions.admission.refusals.counts().items()}
    sets = {LEASE + name: spec for name, spec in declarations.declared.items() if spec.is_set}
    is_single = partial(_is_single, sets)
    # A lease that was never granted has no register.
    asked_for = {key: registers.get(key) or Register() for key in filter(is_single, chain(waiting, refused))}
    view_of = sessions.chosen.view_of
    wanted = {key: register for key, register in asked_for.items() if not _has_leader(register, view_of(key), now_ms)}
    vacant = acceptor.vacant + len(acceptor.guarded) - held
    states = [(held, {"state": "held"}), (vacant, {"state": "vacant"})]
    yield _gauge("leases", "Leases known to this node.", states)
    yield _gauge("leases_wanted", "Leases without a leader that have candidates at this node.", len(wanted))
    # Alerts need the leases that are wanted or held, in that order, but not withdrawn ones.
    live = ((key, registers[key]) for key in filter(is_single, acceptor.guarded) if registers[key].is_live(now_ms))
    active = wanted | dict(islice(live, LEASE_SERIES_MAX))
    keys = acceptor.registers if declarations.is_automatic else (LEASE + name for name in declarations.declared)
    idle = _previously_held(acceptor.registers, (key for key in keys if is_single(key) and key not in wanted), now_ms)
    singles = dict(islice(chain(active.items(), idle), LEASE_SERIES_MAX))
    yield from _holders(sessions.chosen, singles, now_ms)
    shown_sets = list(islice(sets, LEASE_SERIES_MAX))
    held_in = _sum_by_set(sets, ((key, 1) for key in acceptor.guarded))
    if parts := [(held_in[key], _labels(key)) for key in shown_sets]:
        yield _gauge("parts_held", "Keys or shards of the set that are held, as seen by this node.", parts)
        granted = [(driver.stats.parts_granted[lease_name(key)], _labels(key)) for key in shown_sets]
        yield _counter("parts_granted", "Grants of keys, shards or seats of the set, as seen by this node.", granted)
        surplus = _surplus(driver, sets, now_ms)
        sharded = [(surplus[key], _labels(key)) for key in shown_sets if sets[key].shards]
        yield _gauge("shards_surplus", "Shards that owners hold beyond their share.", sharded)
    waiting |= _sum_by_set(sets, waiting.items())
    candidates = [(waiting.get(key, 0), _labels(key)) for key in chain(singles, shown_sets)]
    refusals = [(refused.get(key, 0), _labels(key)) for key in chain(singles, shown_sets)]
    yield _gauge("candidates_waiting", "Candidates that wait for the lease at this node.", candidates)
    yield _gauge("candidates_refused", "Candidates that this node has refused in the last minute.", refusals)
    dropped = jobs_dropped + max(0, len(sets) - LEASE_SERIES_MAX)
    # The totals include parts, so they tell something only when single leases have used up the series.
    if len(singles) == LEASE_SERIES_MAX and declarations.is_automatic:
        dropped += max(0, held + vacant - LEASE_SERIES_MAX)
    elif len(singles) == LEASE_SERIES_MAX:
        dropped += max(0, held - held_in.total() + len(wanted) - LEASE_SERIES_MAX) + sum(1 for _ in idle)
    yield _gauge(
        "lease_series_dropped",
        f"Leases and jobs without series of their own, because only {LEASE_SERIES_MAX} and {JOB_SERIES_MAX} have them.",
        dropped,
    )


def _holders(chosen: ChosenValues, registers: Mapping[str, Register], now_ms: int) -> Iterator[Metric]:
    leaders = []
    terms = []
    taken = []
    for key, register in registers.items():
        labels = _labels(key)
        view = chosen.view_of(key)
        leaders.append((int(_has_leader(register, view, now_ms)), labels))
        terms.append((register.value.term if register.value is not None else 0, labels))
        if view is not None and (latest := _last_lost_term(view)) is not None:
            taken.append((latest, labels))
    yield _gauge("has_leader", "1 if the lease has a holder whose time has not run out, as seen by this node.", leaders)
    yield _gauge("term", "Term (fencing token) of the latest holder.", terms)
    yield _gauge("term_taken", "Latest term that its holder did not end by itself.", taken)


def _is_single(sets: Mapping[str, Spec], key: str) -> bool:
    return key.count("/", len(LEASE)) == 1 and key not in sets


def _labels(key: str) -> dict[str, str]:
    namespace, _, name = lease_name(key).partition("/")
    return {"namespace": namespace, "lease": name}


def _sum_by_set(sets: Mapping[str, Spec], counts: Iterable[tuple[str, int]]) -> Counter[str]:
    """Add up the counts of the keys or shards of each set. Seats are left out."""
    sums: Counter[str] = Counter()
    for key, count in counts if sets else ():
        parent, _, part = key.rpartition("/")
        if parent in sets and (sets[parent].keys or seat_of(part) is None):
            sums[parent] += count
    return sums


def _surplus(driver: Driver, sets: Mapping[str, Spec], now_ms: int) -> Counter[str]:
    """Count the shards of each set that should move (P14). None do in a set that is not active."""
    totals = {key: spec.shards for key, spec in sets.items() if spec.shards and spec.mode == "Active"}
    seats: defaultdict[str, dict[int, str]] = defaultdict(dict)
    owned: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for key in driver.acceptor.guarded if totals else ():
        parent, _, part = key.rpartition("/")
        register = driver.acceptor.registers[key]
        holder = register.value.holder if parent in totals and register.value is not None else None
        if holder is None or not _has_leader(register, None, now_ms):
            continue
        if (seat := seat_of(part)) is None:
            owned[parent][holder.name] += 1
        elif now_ms - (timer_start_ms(register) or now_ms) <= SEAT_SILENT_MS:
            seats[parent][seat] = holder.name
    for key, holders in seats.items():
        for seat, name in holders.items():
            owned[key][name] -= share_of(seat, holders, totals[key])
    return Counter({key: sum(max(0, count) for count in counts.values()) for key, counts in owned.items()})


def _has_leader(register: Register, view: View | None, now_ms: int) -> bool:
    """Return whether a lease has a holder that may still work. During a lock delay it has none."""
    value = register.value
    remaining_ms = register.remaining_ms(now_ms)
    if value is None or (remaining_ms is not None and remaining_ms <= value.lock_delay_ms):
        return False
    return view is None or not view.is_unrenewed(register, now_ms)


def _previously_held(
    registers: Mapping[str, Register], keys: Iterable[str], now_ms: int
) -> Iterator[tuple[str, Register]]:
    """Yield the key and register of each lease in ``keys`` that was previously held and is now vacant."""
    for key in keys:
        register = registers.get(key) if key.startswith(LEASE) else None
        if register is not None and register.value is not None and not register.is_live(now_ms):
            yield key, register


def _last_lost_term(view: View) -> int | None:
    """Return the most recent term that ended in an expiry, a revocation or a transfer.

    Return 0 if there is no such term, or None if none was found but the history may have been truncated.
    """
    history = view.history or ()
    for place, transition in reversed(list(enumerate(history))):
        if transition.kind in ("expired", "revoked"):
            return transition.term
        if transition.kind == "transferred":
            # Terms jump at a floor, so the previous term is not always one less.
            return history[place - 1].term if place else transition.term - 1
    return 0 if len(history) < HISTORY_MAX else None


Samples = float | Sequence[tuple[float, dict[str, str]]]


def _gauge(name: str, text: str, samples: Samples) -> Metric:
    return _fill(GaugeMetricFamily, name, text, samples)


def _counter(name: str, text: str, samples: Samples) -> Metric:
    return _fill(CounterMetricFamily, name, text, samples)


def _histogram(name: str, text: str, samples: Sequence[tuple[Durations, dict[str, str]]]) -> Metric:
    metric = HistogramMetricFamily(PREFIX + name, text, labels=list(samples[0][1]))
    for durations, labels in samples:
        bounds = [*map(str, durations.bounds_s), "+Inf"]
        buckets = list(zip(bounds, accumulate(durations.counts), strict=True))
        metric.add_metric(list(labels.values()), buckets, durations.sum_s)
    return metric


def _fill(
    family: Callable[..., GaugeMetricFamily | CounterMetricFamily], name: str, text: str, samples: Samples
) -> Metric:
    if isinstance(samples, int | float):
        return family(PREFIX + name, text, value=samples)
    metric = family(PREFIX + name, text, labels=list(samples[0][1]) if samples else [])
    for value, labels in samples:
        metric.add_metric(list(labels.values()), value)
    return metric
