"""What the dashboard shows.

A sidecar without the label ``quorum`` shows with every quorum. Only the panel of alerts needs the chart's rules.
"""

from typing import Final

from dashboard.panels import BLUE, GRAY, GREEN, ORANGE, RED, Panel, Query, State, graph, tiles, timeline

QUORUM: Final = '{quorum=~"$quorum"}'
SIDECAR: Final = '{quorum=~"$quorum|"}'
OF_SIDECAR: Final = 'quorum=~"$quorum|", namespace=~"$namespace", lease=~"$lease"'
LEASE: Final = f"{{{OF_SIDECAR}}}"
QUORUM_LEASE: Final = '{quorum=~"$quorum", namespace=~"$namespace", lease=~"$lease"}'
LEASE_NAME: Final = "{{namespace}}/{{lease}}"
NODE_NAME: Final = "{{quorum}}: {{pod}}"
LINK_NAME: Final = "{{quorum}}: {{pod}} to {{peer}}"
DAY_S: Final = 86400


def _first(*expressions: str) -> str:
    """Return a query that takes each series from the first expression that has it."""
    return "\nor ".join(f"({expression})" for expression in expressions)


def _when(state: State, condition: str, by: str = "") -> str:
    """Return a query that has the value of ``state`` where ``condition`` has a series."""
    return f"{state.value} * group by ({by}) ({condition})"


def _seen_today(series: str) -> str:
    """Return the series of the last day, which is as long as the alerts miss a quorum or an operator."""
    return f"last_over_time({series}[1d])"


def _per_minute(aggregation: str, counter: str) -> str:
    return f"60 * {aggregation} (rate({counter}[$__rate_interval]))"


def _p99(histogram: str, by: str) -> str:
    return f"histogram_quantile(0.99, sum by ({by}, le) (rate({histogram}_bucket{QUORUM}[$__rate_interval])))"


NO_MAJORITY: Final = State(-1, "No majority", RED)
NO_NODE_ANSWERS: Final = State(-2, "No node answers", RED)

NODES: Final = f"leaderlease_quorum_available{QUORUM}"
# A node that waits for an era or has lost its disk reports quorum_available, but not can_lose.
TOLERANCES: Final = f"leaderlease_can_lose{QUORUM} >= 0"
WITHOUT_MAJORITY: Final = f"{NODES} unless on (quorum) {TOLERANCES}"
UNSEEN: Final = f"{_seen_today(NODES)} unless on (quorum) {NODES}"

_WAITING: Final = f"""leaderlease_candidates_waiting{QUORUM_LEASE} > 0
unless on (quorum, namespace, lease) (leaderlease_has_leader == 1 or leaderlease_parts_held)"""
# As in LeaderLeaseCandidatesBlocked: a candidate that cannot compete is known only to the node that refuses it, to the
# operator, or to its sidecar. During a migration, a pod still leads at the API server.
_BLOCKED: Final = f"""(
  leaderlease_candidates_refused{QUORUM_LEASE} > 0
  or leaderlease_pods_without_leader{QUORUM_LEASE} > 0
  or leaderlease_is_leader{QUORUM_LEASE}
  or leaderlease_is_leader{LEASE} unless on (namespace, lease) leaderlease_has_leader{{quorum!~"$quorum"}}
) unless on (namespace, lease) (
  leaderlease_has_leader{QUORUM} == 1
  or leaderlease_parts_held{QUORUM}
  or leaderlease_is_leader{SIDECAR} == 1
  or leaderlease_pods_without_leader{QUORUM} == 0
  or rate(leaderlease_endpoint_responses_total{{quorum=~"$quorum|", reason="NotOpen"}}[2m]) > 0
)"""
LEADERLESS: Final = f"group by (namespace, lease) ({_first(_WAITING, _BLOCKED)})"
"""The leases that somebody wants and nobody leads."""


# --- Overview ---


def leases_without_leader() -> Panel:
    """Without a majority, the nodes' view of the leases proves nothing, so that state comes first."""
    none = State(0, "None", GREEN)
    expression = _first(
        _when(NO_NODE_ANSWERS, UNSEEN),
        _when(NO_MAJORITY, WITHOUT_MAJORITY),
        f"count({LEADERLESS}) and on () {NODES}",
        _when(none, NODES),
    )
    return tiles(
        "Leases without a leader",
        "Selected leases that have candidates but no leader. A failover shows here until it ends. Without a majority, "
        "all leaders of that quorum stop. Shards and locks have their own row.",
        Query(expression, "Now"),
        states=[none, NO_MAJORITY, NO_NODE_ANSWERS],
        colours_from={1: RED},
    )


def tolerance() -> Panel:
    """The weakest node that has a majority decides, so a broken link counts."""
    expression = _first(
        f"min by (quorum) ({TOLERANCES})",
        _when(NO_MAJORITY, NODES, by="quorum"),
        _when(NO_NODE_ANSWERS, UNSEEN, by="quorum"),
    )
    return tiles(
        "Node failures that the quorum can still survive",
        "At 0, leases still work, but one more failure can stop them. The row Nodes shows which node or connection "
        "is missing. A quorum that was removed shows as not answering for a day.",
        Query(expression, "{{quorum}}"),
        states=[NO_MAJORITY, NO_NODE_ANSWERS],
        colours_from={0: ORANGE, 1: GREEN},
    )


def alerts() -> Panel:
    """No alert is good news only if the rules are loaded, which a recording rule proves."""
    severities = [State(3, "critical", RED), State(2, "warning", ORANGE), State(1, "info", BLUE)]
    none = State(0, "None", GREEN)
    # Alerts about sidecars may have no quorum.
    firing = 'alertname=~"LeaderLease.*", alertstate="firing", quorum=~"$quorum|"'
    quiet = _when(none, f"leaderlease:quorum_available:max{QUORUM} unless on () ALERTS{{{firing}}}")
    expression = _first(
        *(_when(one, f'ALERTS{{{firing}, severity="{one.text}"}}', by="alertname") for one in severities),
        f'label_replace({quiet}, "alertname", "Now", "", "")',
    )
    return tiles(
        "Alerts that are firing",
        "Each alert with its highest severity, including silenced ones. `leaderlease help NAME` prints its runbook.",
        Query(expression, "{{alertname}}"),
        states=[*severities, none],
        colours_from={},
        empty="Unknown: no rules or no data",
    )


# --- Leases ---


def lease_states() -> Panel:
    """A lease that nobody wants is not broken."""
    missing = State(-3, "No leader", RED)
    leases = f"leaderlease_has_leader{QUORUM_LEASE}"
    expression = _first(
        _when(NO_MAJORITY, f"{leases} and on (quorum) ({WITHOUT_MAJORITY})", by="namespace, lease"),
        _when(missing, LEADERLESS, by="namespace, lease"),
        f"max by (namespace, lease) ({leases})",
    )
    return timeline(
        "When each lease had a leader",
        "A gap that is shorter than a scrape may not show. `leaderlease why NAMESPACE/LEASE` explains a missing "
        "leader. Nodes report at most 500 leases, and those without a leader come first.",
        Query(expression, LEASE_NAME),
        states=[State(1, "Has a leader", GREEN), State(0, "No candidates", GRAY), missing, NO_MAJORITY],
        empty="No leases",
    )


def leaders() -> Panel:
    """Only sidecars report the name of a leader."""
    return timeline(
        "Which pod leads",
        "As each sidecar or Lease endpoint reports it. Pods are scraped at different times, so two can appear to "
        "lead for one scrape. Programs that use the SDK do not appear.",
        Query(f"max by (namespace, lease, pod) (leaderlease_is_leader{LEASE})", LEASE_NAME + ": {{pod}}"),
        states=[State(1, "Leads", GREEN), State(0, "Does not lead", GRAY)],
        empty="No sidecars are scraped",
    )


def leader_changes() -> Panel:
    """Every node counts the same changes."""
    changes = _per_minute("max by (quorum, reason)", f"leaderlease_leader_changes_total{QUORUM}")
    return graph(
        "Changes of leader",
        "New leaders of all leases: `transferred` if the previous leader chose its successor, otherwise `acquired`. "
        "Shards and locks do not count.",
        Query(changes, "{{quorum}}: {{reason}}"),
        unit="cpm",
    )


def failover_time() -> Panel:
    """It has a point only where a leader changed."""
    return graph(
        "Time between two leaders",
        "The 99th percentile over all leases, shown when the next leader starts. It includes time in which a lease "
        "had no candidates.",
        Query(_p99("leaderlease_failover_seconds", by="quorum"), "{{quorum}}"),
        unit="s",
        empty="No change of leader",
    )


def candidates() -> Panel:
    """A candidate waits at one node, but several can refuse it."""
    waiting = f"sum by (namespace, lease) (leaderlease_candidates_waiting{QUORUM_LEASE})"
    refused = f"max by (namespace, lease) (leaderlease_candidates_refused{QUORUM_LEASE})"
    return graph(
        "Candidates that wait or are refused",
        "Waiting candidates are standbys, or callers that wait for a lock or a shard. Refused ones cannot lead, for "
        "example because the lease is paused or not declared.",
        Query(waiting, LEASE_NAME + " waiting"),
        Query(refused, LEASE_NAME + " refused", RED),
        unit="short",
        empty="No leases",
    )


def renewals() -> Panel:
    """Successful renewals would flatten these lines."""
    failed = _per_minute("sum by (quorum, reason)", f"leaderlease_renew_failures_total{QUORUM}")
    expired = _per_minute("max by (quorum)", f"leaderlease_expired_total{QUORUM}")
    return graph(
        "Failed renewals and expired leases",
        "A renewal fails if no majority answers (`quorum`), or if somebody else holds the lease (`refused`). "
        "A lease, shard or lock expires when its holder has crashed or is cut off.",
        Query(failed, "{{quorum}}: failed ({{reason}})", RED),
        Query(expired, "{{quorum}}: expired", ORANGE),
        unit="cpm",
    )


def sidecars() -> Panel:
    """``connected`` also covers the sidecars that have only sets."""
    none = State(0, "None", GREEN)
    cut_off = f"group by (pod, instance) (leaderlease_connected{SIDECAR} == 0 or leaderlease_lease_fresh{SIDECAR} == 0)"
    return tiles(
        "Sidecars that cannot reach a majority",
        "Sidecars and Lease endpoints of all leases that have no connection to a node, or no recent "
        "answer from a majority. Their pods cannot lead.",
        Query(_first(f"count({cut_off})", _when(none, f"leaderlease_connected{SIDECAR}")), "Now"),
        states=[none],
        colours_from={1: ORANGE},
        empty="No sidecars are scraped",
    )


# --- Ballots ---


def ballots() -> Panel:
    """Each node counts its own."""

    def total(counter: str, by: str = "quorum") -> str:
        return _per_minute(f"sum by ({by})", f"leaderlease_{counter}_total{QUORUM}")

    return graph(
        "Ballots and their results",
        "Nodes use Paxos ballots to agree on each new holder and each release. Some rejections are normal: the lease "
        "is held (`live`), another ballot is higher (`promised`), or the members have changed (`epoch`). "
        "Failed proposals delay elections.",
        Query(total("ballots_started"), "{{quorum}}: started"),
        Query(total("proposals_committed"), "{{quorum}}: accepted", GREEN),
        Query(total("ballots_rejected", by="quorum, reason"), "{{quorum}}: rejected ({{reason}})", ORANGE),
        Query(total("proposals_failed"), "{{quorum}}: failed", RED),
        unit="cpm",
    )


def ballot_time() -> Panel:
    """It has a point only where a ballot ran."""
    return graph(
        "Time until a majority answers",
        "The 99th percentile of each Paxos phase, including disk writes. Every election waits for `accept`. "
        "If it rises, look at the disks and round trips in the row Nodes.",
        Query(_p99("leaderlease_phase_duration_seconds", by="quorum, phase"), "{{quorum}}: {{phase}}"),
        unit="s",
        empty="No ballots",
    )


# --- Shards and locks by key ---


def unowned_shards() -> Panel:
    """Only the operator reports how many shards a set has."""
    unowned = f"leaderlease_operator_shards{QUORUM_LEASE} - leaderlease_operator_shards_held{QUORUM_LEASE}"
    return graph(
        "Shards without an owner",
        "Nobody does the work of these shards. A short peak is normal while shards move. The operator counts them. "
        "Without an operator, compare the shards that are held with the size of the set.",
        Query(f"min by (namespace, lease) ({unowned})", LEASE_NAME, RED),
        unit="short",
        empty="No shards, or no operator that counts them",
    )


def parts_held() -> Panel:
    """Nodes report this, so it includes programs that use the SDK."""
    surplus = f"min by (namespace, lease) (leaderlease_shards_surplus{QUORUM_LEASE})"
    return graph(
        "Shards and locks that are held",
        "For each set, as the nodes see it, including those in their lock delay. Shards should move while their owner "
        "has more than its share. If that lasts, the owner does not release them.",
        Query(f"max by (namespace, lease) (leaderlease_parts_held{QUORUM_LEASE})", LEASE_NAME),
        Query(surplus, LEASE_NAME + " should move", ORANGE),
        unit="short",
        empty="No shards or locks by key",
    )


def jobs() -> Panel:
    """The counts need no keys, so every node has them."""

    def count(result: str, words: str, colour: str) -> Query:
        series = f'leaderlease_jobs{QUORUM_LEASE.removesuffix("}")}, result="{result}"}}'
        return Query(f"max by (namespace, lease) ({series})", f"{LEASE_NAME} {words}", colour)

    return graph(
        "Scheduled jobs",
        "The jobs of each set, by the result of their latest period. A job without a result is running, or was "
        "interrupted. `leaderlease get` lists the jobs of a set.",
        count("succeeded", "succeeded", GREEN),
        count("none", "without a result", BLUE),
        count("failed", "failed", RED),
        unit="short",
        empty="No scheduled jobs",
    )


def shards_by_pod() -> Panel:
    """It shows an uneven spread, and a drain that hangs."""
    name = LEASE_NAME + ": {{pod}}"
    return graph(
        "Shards of each pod",
        "The pods of a set should own about the same number. A draining shard moves when the application has "
        "finished its work on it. If it keeps draining, look at that pod.",
        Query(f"max by (namespace, lease, pod) (leaderlease_shards_owned{LEASE})", name),
        Query(f"max by (namespace, lease, pod) (leaderlease_shards_draining{LEASE})", name + " draining", ORANGE),
        unit="short",
        empty="No sidecars with shards",
    )


def locks() -> Panel:
    """A key that is taken is a normal answer."""

    def total(counter: str, label: str, values: str) -> str:
        series = f'leaderlease_{counter}_total{{{OF_SIDECAR}, {label}=~"{values}"}}'
        each_sidecar = _per_minute("max without (job)", series)
        return f"sum by (namespace, lease, {label}) ({each_sidecar})"

    granted = _per_minute("max by (namespace, lease)", f"leaderlease_parts_granted_total{QUORUM_LEASE}")
    return graph(
        "Grants, failed requests and lost locks",
        "Nodes count the grants of locks and shards, and sidecars the rest. `locked` is normal: somebody else has "
        "the key. `refused`, `too_many` and `unavailable` are failed requests. A lock is `abandoned` if its caller "
        "stops refreshing it, and `lost` if the sidecar cannot keep it.",
        Query(granted, LEASE_NAME + " granted"),
        Query(total("lock_requests", "result", "locked"), LEASE_NAME + " {{result}}"),
        Query(total("lock_requests", "result", "refused|too_many|unavailable"), LEASE_NAME + " {{result}}", RED),
        Query(total("locks_ended", "reason", "abandoned|lost"), LEASE_NAME + " {{reason}}", ORANGE),
        unit="cpm",
        empty="No shards or locks by key",
    )


# --- Nodes ---


def node_states() -> Panel:
    """A node that is down reports nothing, so its peers speak for it."""
    unreachable = f"max by (quorum, peer) (leaderlease_peer_connected{QUORUM}) == 0"
    conditions = {
        State(-3, "Disk stalled", RED): f"leaderlease_disk_stalled{QUORUM} == 1",
        State(-4, "Waits for a new era", RED): f"leaderlease_waiting_for_era{QUORUM} == 1",
        NO_MAJORITY: f"{NODES} == 0",
        State(0, "Catching up", ORANGE): f"leaderlease_caught_up{QUORUM} == 0",
        State(1, "Working", GREEN): NODES,
        State(-2, "Down", RED): f'label_join({unreachable}, "pod", "", "peer")',
    }
    return timeline(
        "State of each node",
        "A node has no majority if it reaches too few others, or has lost its disk. It is down if neither Prometheus "
        "nor any other node reaches it. A new era is the recovery after most disks were lost.",
        Query(_first(*(_when(state, when, by="quorum, pod") for state, when in conditions.items())), NODE_NAME),
        states=list(conditions),
    )


def links() -> Panel:
    """Each direction has its own bar."""
    return timeline(
        "Connections between nodes",
        "If all connections to one node are broken, that node is down or cut off. If only those between two nodes "
        "are, check the network between them.",
        Query(f"min by (quorum, pod, peer) (leaderlease_peer_connected{QUORUM})", LINK_NAME),
        states=[State(1, "Connected", GREEN), State(0, "Broken", RED)],
        empty="No data, or a quorum of one node",
    )


def disk_time() -> Panel:
    """The limits are those of LeaderLeaseFsyncSlow."""
    return graph(
        "Time to write to disk",
        "The 99th percentile. Every election waits for the disks of a majority. Alerts start at the dashed lines.",
        Query(_p99("leaderlease_fsync_duration_seconds", by="quorum, pod"), NODE_NAME),
        unit="s",
        limits={0.5: ORANGE, 1: RED},
        empty="No writes",
    )


def round_trips() -> Panel:
    """The limit is that of LeaderLeasePeerRoundTripSlow."""
    return graph(
        "Round trip between nodes",
        "The 99th percentile. Every election and renewal waits for a majority. An alert starts at the dashed line.",
        Query(_p99("leaderlease_peer_round_trip_seconds", by="quorum, pod, peer"), LINK_NAME),
        unit="s",
        limits={0.15: ORANGE},
        empty="No data, or a quorum of one node",
    )


def clocks() -> Panel:
    """The expression and the limits are those of LeaderLeaseClockRateError."""
    error = f"abs(leaderlease_clock_rate_error_ppm{QUORUM}) - leaderlease_clock_rate_doubt_ppm{QUORUM}"
    return graph(
        "Difference in clock speed between nodes",
        "Leases are safe while each clock runs within 500 ppm of real time. The uncertainty of the measurement is "
        "subtracted. Alerts start at the dashed lines.",
        Query(f"max by (quorum, pod, peer) (clamp_min({error}, 0))", LINK_NAME),
        unit="ppm",
        limits={250: ORANGE, 500: RED},
        empty="Not measured yet",
    )


def refused_clients() -> Panel:
    """The counter of requests is missing until the first one is forbidden."""
    connections = _per_minute("sum by (quorum, reason)", f"leaderlease_sessions_refused_total{QUORUM}")
    requests = _per_minute("sum by (quorum, request)", f"leaderlease_requests_refused_total{QUORUM}")
    return graph(
        "Refused connections and requests",
        "Nodes refuse a client for an invalid token or certificate (`identity`), for another protocol or cluster or "
        "too many connections (`hello`), or when they are short of `memory`. With `untrusted`, the client refuses the "
        "node's certificate. A forbidden request lacks a permission.",
        Query(connections, "{{quorum}}: connection ({{reason}})", RED),
        Query(requests, "{{quorum}}: forbidden {{request}}", ORANGE),
        unit="cpm",
    )


def certificates() -> Panel:
    """The colours are those of LeaderLeaseCertificateExpiresSoon."""
    first_end = f"min by (quorum, kind) (leaderlease_certificate_expiry_timestamp_seconds{QUORUM})"
    return tiles(
        "Time until certificates expire",
        "The first to expire of the nodes' and the operator's own certificates (`leaf`), their CA (`authority`) and "
        "the `webhook`. After that, nodes and clients cannot reconnect.",
        Query(f"clamp_min({first_end} - time(), 0)", "{{quorum}}: {{kind}}"),
        states=[State(0, "Expired", RED)],
        colours_from={0: RED, 2 * DAY_S: ORANGE, 14 * DAY_S: GREEN},
        unit="s",
        empty="No TLS, or no data",
    )


# --- Operator ---


def operator_state() -> Panel:
    """An operator that has gone is a fault. An installation that never had one is not."""
    down = State(-1, "No replica answers", RED)
    replicas = f"leaderlease_reconcile_is_active{QUORUM}"
    return tiles(
        "State of the operator",
        "One replica must be active to update status, Services and Events. Elections continue without it. "
        "An operator that was removed shows as not answering for a day.",
        Query(_first(f"max by (quorum) ({replicas})", _when(down, _seen_today(replicas), by="quorum")), "{{quorum}}"),
        states=[State(1, "Active", GREEN), State(0, "No replica is active", ORANGE), down],
        colours_from={},
        empty="No operator",
    )


def operator_work() -> Panel:
    """A result has no series until it has happened."""

    def total(counter: str) -> str:
        return _per_minute("sum by (quorum)", f"leaderlease_{counter}_total{QUORUM}")

    def failed(counter: str, results: str) -> str:
        series = f'leaderlease_{counter}_total{{quorum=~"$quorum", result=~"{results}"}}'
        return _first(_per_minute("sum by (quorum)", series), f"0 * {total(counter)}")

    return graph(
        "Work and failures of the operator",
        "Objects that the operator has reconciled, and new pods that its webhook has seen. After failures, status "
        "may be stale, or pods may lack their sidecar. The operator's log names them.",
        Query(total("reconcile"), "{{quorum}}: objects"),
        Query(total("injections"), "{{quorum}}: pods"),
        Query(failed("reconcile", "error|bug"), "{{quorum}}: objects that failed", RED),
        Query(failed("injections", "error|refused"), "{{quorum}}: pods that failed or were refused", RED),
        unit="cpm",
        empty="No operator",
    )


ROWS: Final = {
    "Overview": [[leases_without_leader(), tolerance(), alerts()]],
    "Leases": [
        [lease_states(), leaders()],
        [leader_changes(), failover_time()],
        [candidates(), renewals(), sidecars()],
    ],
    "Ballots": [[ballots(), ballot_time()]],
    "Shards and locks by key": [[unowned_shards(), shards_by_pod()], [parts_held(), locks(), jobs()]],
    "Nodes": [[node_states(), links()], [disk_time(), round_trips(), clocks()], [refused_clients(), certificates()]],
    "Operator": [[operator_state(), operator_work()]],
}
"""The lines of each row. The panels of a line share its width."""
