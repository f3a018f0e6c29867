"""Test cases for promtool: for each alert, series that must trigger it and series that must not.

Samples are 15 s apart, as in the chart. ``1x8`` is nine samples of 1, and ``0+1x8`` increases by one per sample.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import permutations

Series = Mapping[str, str]

QUORUM = {"quorum": "default"}
NODE = {**QUORUM, "pod": "node-0"}
PEER = {**NODE, "peer": "node-1"}
LEASE = {"namespace": "shop", "lease": "billing"}
REFUSING = "The Lease endpoints of shop/billing refuse their programs, and none of them leads."
SET_BLOCKED = "The nodes refuse all requests for keys or shards of shop/billing."
JOB_FAILED = "A scheduled job of shop/billing has failed in the last 30 minutes."
DRAIN_STUCK = "An owner does not release shards of shop/billing that should move."


@dataclass(frozen=True)
class Case:
    """A test case for one alert.

    Attributes:
        alert: The alert name without its prefix.
        at: The evaluation time.
        labels: The expected labels, except for the severity.
        summary: The expected summary annotation.
        series: The input that triggers the alert.
        quiet: Inputs that must not trigger it, keyed by the reason.
        severities: All severities that fire for ``series`` at that time.
        needs_unlabelled_sidecars: Whether the result holds only while the sidecars lack the label ``quorum``.
    """

    alert: str
    at: str
    labels: Mapping[str, str]
    summary: str
    series: Series
    quiet: Mapping[str, Series]
    severities: tuple[str, ...] = ("warning",)
    needs_unlabelled_sidecars: bool = False


def named(name: str, labels: Mapping[str, str], **more: str) -> str:
    """Return the series name, with labels, of a LeaderLease metric."""
    pairs = ",".join(f'{key}="{value}"' for key, value in {**labels, **more}.items())
    return f"leaderlease_{name}{{{pairs}}}"


def buckets(name: str, labels: Mapping[str, str], above: str, up_to: str) -> Series:
    """Return the bucket series of a histogram whose observations all lie between ``above`` and ``up_to``."""
    return {
        named(f"{name}_bucket", labels, le=above): "0x100",
        named(f"{name}_bucket", labels, le=up_to): "0+1x100",
        named(f"{name}_bucket", labels, le="+Inf"): "0+1x100",
    }


def nodes(name: str, *values: str, labels: Mapping[str, str] = QUORUM) -> Series:
    """Return one series of a metric for each node: node-0, node-1, and so on."""
    return {named(name, labels, pod=f"node-{i}"): value for i, value in enumerate(values)}


def responses(code: str, reason: str, counts: str = "0+1x100", elsewhere: str = "0x100") -> Series:
    """Return the refusals of one Lease endpoint. ``elsewhere`` has the samples of ``is_leader`` in a second pod."""
    return {
        named("endpoint_responses_total", LEASE, pod="a", code=code, reason=reason): counts,
        named("is_leader", LEASE, pod="a"): "0x100",
        named("is_leader", LEASE, pod="b"): elsewhere,
    }


def leaderless(has_leader: str, waiting: str, available: str = "1x300", elsewhere: str = "0x300") -> Series:
    """Return the leader, candidate and quorum metrics for a lease on two nodes.

    ``has_leader`` and ``elsewhere`` are the samples of the ``has_leader`` metric on the first and second node.
    """
    return {
        **nodes("has_leader", has_leader, elsewhere, labels={**QUORUM, **LEASE}),
        **nodes("candidates_waiting", waiting, "0x300", labels={**QUORUM, **LEASE}),
        **nodes("quorum_available", available),
    }


def shards(held: str) -> Series:
    """Return the operator's series for a set of 16 shards."""
    labels = {**QUORUM, **LEASE}
    return {named("operator_shards", labels): "16x40", named("operator_shards_held", labels): held}


def parts(refused: str, granted: str = "0x40", held: str = "0x40") -> Series:
    """Return one node's series for a set of keys or shards."""
    samples = {"candidates_refused": refused, "parts_granted_total": granted, "parts_held": held}
    return {named(name, NODE, **LEASE): values for name, values in samples.items()}


def links(**states: str) -> Series:
    """Return ``peer_connected`` of three nodes. ``ab`` has the samples of the link between node-0 and node-1."""
    return {
        named("peer_connected", QUORUM, pod=f"node-{pod}", peer=f"node-{peer}"): values
        for ends, values in states.items()
        for pod, peer in permutations(map("abc".index, ends))
    }


def draining(count: str, remaining_s: str) -> Series:
    """Return the series of a sidecar with shards."""
    samples = {"shards_draining": count, "drain_remaining_seconds": remaining_s}
    return {named(name, LEASE, pod="a"): values for name, values in samples.items()}


def failed_jobs(*counts: str, last_s: str = "0x150") -> Series:
    """Return each node's count of the failed jobs of a set, and when the first node has last recorded a failure."""
    labels = {**QUORUM, **LEASE}
    return {
        **nodes("jobs", *counts, labels={**labels, "result": "failed"}),
        **nodes("jobs_last_failure_timestamp_seconds", last_s, labels=labels),
    }


def vacant(counts: str) -> Series:
    """Return one node's number of vacant leases."""
    return {named("leases", NODE, state="vacant"): counts}


def clock(error: int, doubt: int) -> Series:
    """Return the series for a peer's clock rate error and its uncertainty, as measured by pings."""
    return {
        named("clock_rate_error_ppm", PEER): f"{error}x100",
        named("clock_rate_doubt_ppm", PEER): f"{doubt}x100",
    }


def proposals(failed: str, committed: str, preempted: str = "0x120") -> Series:
    """Return one node's counters of proposals."""
    counts = {"failed": failed, "committed": committed, "preempted": preempted}
    return {named(f"proposals_{kind}_total", NODE): values for kind, values in counts.items()}


def disconnects(**counts: str) -> Series:
    """Return three connected nodes, with the lost connections of some links, which are named as in ``links``."""
    counters = links(**{"ab": "0x80", "ac": "0x80", "bc": "0x80", **counts})
    return {
        **links(ab="1x80", ac="1x80", bc="1x80"),
        **{name.replace("peer_connected", "peer_disconnects_total"): values for name, values in counters.items()},
    }


def losses(gap_s: int, failures: str) -> Series:
    """Return a node whose two leases are lost each minute, between two scrapes, and its failed renewals."""
    return {
        **nodes("quorum_available", "1x80"),
        **dict.fromkeys(TAKEN, ONE_MORE_EACH_MINUTE),
        named("leaderless_seconds_total", NODE): " ".join(f"{2 * gap_s * minute}x3" for minute in range(60)),
        named("renew_failures_total", NODE, reason="quorum"): failures,
    }


def each_minute(*values: object) -> str:
    """Return the samples of an hour in which these four repeat."""
    return " ".join(map(str, values * 60))


def reconciles(leases: int, looks: str, result: str = "ok") -> Series:
    """Return the operator's series for the number of leases and of reconciliations."""
    return {
        named("reconcile_leases", NODE): f"{leases}x200",
        named("reconcile_total", NODE, kind="lease", result=result): looks,
    }


def certificate(days: int, kind: str = "leaf") -> Series:
    """Return the series of a certificate that expires ``days`` after the Unix epoch, where promtool's clock starts."""
    return {named("certificate_expiry_timestamp_seconds", NODE, kind=kind): f"{days * 86400}x100"}


ANSWERED_STANDBY = {named("is_leader", LEASE, pod="a"): "0x40", named("lease_fresh", LEASE, pod="a"): "1x40"}
"""A sidecar of a working quorum."""
SURPLUS = {named("shards_surplus", NODE, **LEASE): "4x40"}
STALE = {named("lease_fresh", LEASE, pod="billing-0"): "0x20"}
STANDBY = {named("is_leader", LEASE, pod="a"): "0x40"}
ONE_MORE_EACH_MINUTE = " ".join(f"{minute}x3" for minute in range(60))
TAKEN = [named("term_taken", NODE, namespace="shop", lease=name) for name in ("billing", "mail")]
KEEPS_LOSING = "Quorum default keeps losing its majority."
EXPIRES_TOMORROW = "A certificate of quorum default expires in 23h 50m 0s."
LEAF = named("certificate_expiry_timestamp_seconds", NODE, kind="leaf")
SEEN_BY_A_PEER = named("peer_connected", QUORUM, pod="node-1", peer="node-0")
REACHES_BOTH = {named("peer_connected", NODE, peer=peer): "1x40" for peer in ("node-1", "node-2")}

CASES = [
    Case("QuorumLost", "4m", QUORUM, "Quorum default has no majority.",
         nodes("quorum_available", "1x8 0x20", "0x28"),
         {"only one node is cut off": nodes("quorum_available", "0x28", "1x28")}, ("critical",)),
    Case("QuorumLost", "14m", QUORUM, KEEPS_LOSING, nodes("quorum_available", each_minute(1, 1, 1, 0)),
         {"three short outages": nodes("quorum_available", "1x20 0 1x10 0 1x10 0 1x60"),
          "one long outage has ended": nodes("quorum_available", "1x20 0x30 1x60"),
          "one node is cut off again and again": nodes("quorum_available", each_minute(1, 1, 1, 0), "1x80"),
          "it would inhibit the page for a lease": leaderless("1x39 0x40", "1x80", "1x8 0x4 1x8 0x4 1x60"),
          "only the scrapes fail": nodes("quorum_available", each_minute(1, 1, 1, "stale"))}, ("critical",)),
    Case("QuorumLost", "14m", QUORUM, KEEPS_LOSING,
         losses(gap_s=8, failures=ONE_MORE_EACH_MINUTE),
         {"the leaders crash": losses(gap_s=8, failures="0x20 9x60"),
          "three crashes beside an idle lease": {**losses(gap_s=600, failures="0x8 1x8 2x8 3x60"),
                                                 **dict.fromkeys(TAKEN, "0x8 1x8 2x8 3x60")},
          "the gaps are short": losses(gap_s=2, failures=ONE_MORE_EACH_MINUTE)}, ("critical",)),
    Case("QuorumLost", "14m", QUORUM, KEEPS_LOSING,
         losses(gap_s=10, failures=f"0x7 {ONE_MORE_EACH_MINUTE}"),
         {"only the last crashes met an outage": losses(gap_s=10, failures=f"0x39 {ONE_MORE_EACH_MINUTE}")},
         ("critical",)),
    Case("QuorumLost", "14m", QUORUM, KEEPS_LOSING,
         {**nodes("quorum_available", each_minute(1, 1, 1, "stale")),
          named("term_taken", NODE, **LEASE): ONE_MORE_EACH_MINUTE},
         {"the leaders hand over": {**nodes("quorum_available", each_minute(1, 1, 1, "stale")),
                                    named("term", NODE, **LEASE): ONE_MORE_EACH_MINUTE},
          "a scrape fails after an outage": {**nodes("quorum_available", "1x8 0x8 1x30 stale 1x20"),
                                             named("term_taken", NODE, **LEASE): "0x17 1x60"}}, ("critical",)),
    Case("QuorumUnseen", "6m", QUORUM, "Prometheus no longer sees any node of quorum default.",
         nodes("quorum_available", "1x8 stale", "1x4 stale"),
         {"one node is seen": nodes("quorum_available", "1x8 stale", "1x40")}, ("critical",)),
    Case("QuorumUnseen", "8m", QUORUM, "Prometheus sees only 1 of the running nodes of quorum default.",
         {**nodes("quorum_available", "1x40", "1x4 stale", "1x4 stale"), **REACHES_BOTH},
         {"all are seen": {**nodes("quorum_available", "1x40", "1x40", "1x40"), **REACHES_BOTH},
          "the others never were": {**nodes("quorum_available", "1x40"), **REACHES_BOTH},
          "the third is down": {**nodes("quorum_available", "1x40", "1x40", "1x4 stale"), **REACHES_BOTH,
                                named("peer_connected", NODE, peer="node-2"): "1x4 0x40"}}),
    Case("WaitingForEra", "2m", QUORUM, "The nodes of quorum default wait for a new era.",
         {**nodes("waiting_for_era", "1x20"), **nodes("quorum_available", "0x20")},
         {"the disks are lost": {**nodes("waiting_for_era", "0x20"), **nodes("quorum_available", "0x20")},
          "the others work": {**nodes("waiting_for_era", "1x20"), **nodes("quorum_available", "0x20", "1x20")}}),
    Case("QuorumDegraded", "7m", QUORUM, "Quorum default tolerates no more node failures.",
         {**nodes("can_lose", "0x40", "1x40"), **nodes("acceptors_total", "3x40"), **nodes("quorum_available", "1x40")},
         {"one of five is cut off": {**nodes("can_lose", "-2x40", "1x40"), **nodes("acceptors_total", "5x40"),
                                     **nodes("quorum_available", "0x40", "1x40")},
          "one node alone never could": {**nodes("can_lose", "0x40"), **nodes("acceptors_total", "1x40"),
                                         **nodes("quorum_available", "1x40")}}),
    Case("SharedHost", "17m", QUORUM, "The loss of one host would stop quorum default.",
         {**nodes("host_failures_tolerated", "0x80"), **nodes("can_lose", "1x80")},
         {"the operator moves a node": {**nodes("host_failures_tolerated", "0x8 1x80"), **nodes("can_lose", "1x80")},
          "a link is down": {**nodes("host_failures_tolerated", "0x80"), **nodes("can_lose", "0x80", "1x80")},
          "a member is down": {**nodes("host_failures_tolerated", "0x80"), **nodes("can_lose", "0x80")}}),
    Case("MemberDown", "5m", {**QUORUM, "peer": "node-2"}, "Member node-2 of quorum default is unreachable for all "
    "other nodes, or keeps restarting.",
         nodes("peer_connected", "0x40", "0x40", labels={**QUORUM, "peer": "node-2"}),
         {"one of them can": nodes("peer_connected", "0x40", "1x40", labels={**QUORUM, "peer": "node-2"})}),
    Case("MemberDown", "10m", {**QUORUM, "peer": "node-2"},
         "Member node-2 of quorum default is unreachable for all other nodes, or keeps restarting.",
         disconnects(ac=ONE_MORE_EACH_MINUTE, bc=ONE_MORE_EACH_MINUTE),
         {"an upgrade, a drain and a resize": disconnects(ac="0x4 1x4 2x4 3x80", bc="0x4 1x4 2x4 3x80"),
          "only one link breaks": disconnects(ac=ONE_MORE_EACH_MINUTE)}),
    Case("LinkDown", "5m", PEER, "Node node-0 cannot reach node-1, although both run.",
         {**links(ab="1x40", ac="1x40", bc="1x40"), named("peer_connected", PEER): "0x40"},
         {"a node is cut off from all": links(ab="0x40", ac="0x40", bc="1x40"),
          "it took a minute": links(ab="0x4 1x40", ac="1x40", bc="1x40")}),
    Case("LinkDown", "10m", PEER, "Node node-0 cannot reach node-1, although both run.",
         {**disconnects(), named("peer_disconnects_total", PEER): ONE_MORE_EACH_MINUTE},
         {"a node is cut off again and again": disconnects(ab=ONE_MORE_EACH_MINUTE, ac=ONE_MORE_EACH_MINUTE)}),
    Case("LinkDown", "5m", {**NODE, "peer": "node-0"}, "Two nodes run as node-0, as after a host was cloned.",
         {**links(ab="1x40", ac="1x40", bc="1x40"), named("peer_connected", NODE, peer="node-0"): "0x40"},
         {"a learner reaches the member": {**links(ab="1x40", ac="1x40", bc="1x40"),
                                           named("peer_connected", NODE, peer="node-0"): "1x40"}}),
    Case("MemberLost", "5m", {**QUORUM, "peer": "node-1"}, "Member node-1 of quorum default lost its disk.",
         {named("peer_lost", PEER): "0x4 1x3 0x60"}, {"no disk is lost": {named("peer_lost", PEER): "0x60"}},
         ("info",)),
    Case("ReplacementStuck", "12m", {**QUORUM, "peer": "node-1"},
         "Member node-1 of quorum default is lost and has not been replaced.",
         {named("peer_lost", PEER): "1x60"}, {"it took a minute": {named("peer_lost", PEER): "1x4 0x60"}}),
    Case("LearnerBehind", "12m", QUORUM, "A learner of quorum default does not catch up.",
         nodes("learners_behind", "1x60", "0x60"), {"it took 3 minutes": nodes("learners_behind", "1x12 0x60")}),
    Case("NotCaughtUp", "12m", NODE, "Node node-0 has not caught up with the other nodes since its start.",
         nodes("caught_up", "0x60"), {"it took 3 minutes": nodes("caught_up", "0x12 1x60")}),
    Case("ProposalsFailing", "20m", QUORUM, "40 proposals of quorum default failed in 10 minutes.",
         proposals("0+1x120", "0+1x120"),
         {"one in a hundred is no trouble": proposals("0+1x120", "0+100x120"),
          "a few at a quiet time": proposals("0x60 1x30 2x30", "0x120")}),
    Case("ProposalsFailing", "20m", QUORUM, "40 proposals of quorum default failed in 10 minutes.",
         proposals("0+3x120", "0+1x120", preempted="0+2x120"),
         {"other ballots were faster": proposals("0+3x120", "0+1x120", preempted="0+3x120")}),
    Case("RenewalsFailing", "7m", QUORUM, "Quorum default could not confirm renewals of leases.",
         {named("renew_failures_total", NODE, reason="quorum"): "0+1x40"},
         {"others hold what was to be renewed": {named("renew_failures_total", NODE, reason="refused"): "0+1x40"}}),
    Case("PeerRoundTripSlow", "17m", PEER, "The round trip from node-0 to node-1 takes 0.204 s (p99).",
         buckets("peer_round_trip_seconds", PEER, "0.1024", "0.2048"),
         {"all is quick": buckets("peer_round_trip_seconds", PEER, "0.0008", "0.0016")}),
    Case("ClockRateError", "12m", PEER, "The clock rates of node-0 and node-1 differ by at least 280 "
    "ppm.", clock(-300, 20),
         {"the pings do not prove it": clock(300, 60), "a sound clock": clock(40, 5)}),
    Case("ClockRateError", "4m", PEER, "The clock rates of node-0 and node-1 differ by at least 880 "
    "ppm.", clock(900, 20),
         {"far from what leases allow": clock(300, 20)}, ("critical",)),
    Case("FsyncSlow", "17m", NODE, "Commits on the disk of node-0 take 0.51 s (p99).",
         buckets("fsync_duration_seconds", NODE, "0.256", "0.512"),
         {"a slow disk, but not that slow": buckets("fsync_duration_seconds", NODE, "0.064", "0.128")}),
    Case("FsyncSlow", "17m", NODE, "Commits on the disk of node-0 take 2.04 s (p99).",
         buckets("fsync_duration_seconds", NODE, "1.024", "2.048"),
         {"a sound disk": buckets("fsync_duration_seconds", NODE, "0.001", "0.002")}, ("warning", "critical")),
    Case("DiskStalled", "4m", NODE, "The disk of node-0 has stalled in the last 10 minutes.",
         nodes("disk_stall_seconds_total", "0x10 8x10"),
         {"one short stall": nodes("disk_stall_seconds_total", "0x10 2.5x10"),
          "a stall long ago": nodes("disk_stall_seconds_total", "20x20")}),
    Case("DiskStalled", "4m", NODE, "The disk of node-0 does not answer.", nodes("disk_stalled", "1x20"),
         {"it answers between": nodes("disk_stalled", "0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1")}, ("critical",)),
    Case("TooManyVacantLeases", "17m", QUORUM, "Quorum default stores 1.2M vacant leases.", vacant("1200000x80"),
         {"they fit": vacant("900000x80"), "a compaction has dropped them": vacant("1200000x40 10x40")}),
    Case("TooManyVacantLeases", "7m", QUORUM, "Quorum default stores 3.1M vacant leases.", vacant("3100000x40"),
         {"there is time": vacant("1200000x40")}, ("critical",)),
    Case("NoLeader", "3m", {**QUORUM, **LEASE}, "Lease shop/billing has no leader, although candidates wait.",
         leaderless("0x300", "1x300"),
         {"nobody wants it": leaderless("0x300", "0x300"),
          "a node lags behind": leaderless("0x300", "1x300", elsewhere="1x300"),
          "the quorum is lost, which has its own alert": leaderless("0x300", "1x300", available="0x300")},
         ("critical",)),
    Case("EndpointRefusing", "5m", LEASE, REFUSING, responses("422", "DurationTooShort"),
         {"another pod leads": responses("422", "DurationTooShort", elsewhere="1x100"),
          "one request was refused": responses("400", "Malformed", "1x6 2x100"),
          "the quorum is lost, which has its own alert": responses("409", "NoMajority"),
          "a migration has just begun": responses("403", "NotOpen")},
         ("critical",)),
    Case("EndpointRefusing", "17m", LEASE, REFUSING, responses("403", "NotOpen"),
         {"the migration has ended": responses("403", "NotOpen", "0+1x40 40x60")}),
    Case("CandidatesBlocked", "5m", LEASE,
         "Lease shop/billing has no leader, because none of its candidates can compete.", STANDBY,
         {"the first pod takes two minutes to start": {named("is_leader", LEASE, pod="a"): "0x8 1x40"},
          "the quorum is lost, which has its own alert": {**STANDBY, **nodes("quorum_available", "0x40")},
          "so has a quorum that is unseen": {**STANDBY, **nodes("quorum_available", "1x2 stale")},
          "so has a candidate that waits": {**STANDBY, **leaderless("0x40", "1x40")},
          "so has an endpoint that refuses": responses("422", "DurationTooShort"),
          "a migration has just begun": responses("403", "NotOpen"),
          "a set has no leader to miss": {**nodes("candidates_refused", "1x40", labels={**QUORUM, **LEASE}),
                                          **nodes("parts_held", "0x40", labels={**QUORUM, **LEASE})},
          "one request was refused": nodes("candidates_refused", "1x4 0x40", labels={**QUORUM, **LEASE})},
         ("critical",)),
    Case("CandidatesBlocked", "5m", LEASE,
         "Lease shop/billing has no leader, because none of its candidates can compete.",
         {**ANSWERED_STANDBY, **nodes("quorum_available", "1x2 stale")},
         {"it has no answers either": {**ANSWERED_STANDBY, **nodes("quorum_available", "1x2 stale"),
                                       named("lease_fresh", LEASE, pod="a"): "0x40"}},
         ("critical",), needs_unlabelled_sidecars=True),
    Case("SetBlocked", "5m", {**QUORUM, **LEASE}, SET_BLOCKED, parts("1x40"),
         {"other callers take short locks": parts("1x40", granted="0+1x40"),
          "nobody asks": parts("0x40"),
          "one request was refused": parts("1x4 0x40")},
         ("critical", "warning")),
    Case("SetBlocked", "5m", {**QUORUM, **LEASE}, SET_BLOCKED, parts("1x40", held="16x40"),
         {"all callers are admitted": parts("0x40", held="16x40")}),
    Case("DrainStuck", "7m", LEASE, DRAIN_STUCK, draining("2x40", "25 10 0x40"),
         {"it has the configured time": draining("2x40", "900-15x40"),
          "the nodes do not know that time": {**draining("2x40", "900-15x40"), **SURPLUS}}),
    Case("DrainStuck", "7m", {**QUORUM, **LEASE}, DRAIN_STUCK, SURPLUS,
         {"shards keep moving": {**SURPLUS, **parts("0x40", granted="0+1x40")},
          "a node lags behind": nodes("shards_surplus", "4x40", "0x40", labels={**QUORUM, **LEASE})}),
    Case("DrainStuck", "7m", {**QUORUM, **LEASE}, DRAIN_STUCK,
         nodes("shards_surplus", "4x40", "4x40", "0x40", labels={**QUORUM, **LEASE}),
         {"only one of three sees it": nodes("shards_surplus", "4x40", "0x40", "0x40", labels={**QUORUM, **LEASE})}),
    Case("JobFailed", "3m", {**QUORUM, **LEASE}, JOB_FAILED, failed_jobs("_x4 1x20", last_s="_x4 50x20"),
         {"no job has failed": failed_jobs("0x20"), "Prometheus is newer than the failure": failed_jobs("1x20")}),
    Case("JobFailed", "35m", {**QUORUM, **LEASE}, JOB_FAILED, failed_jobs("1x150", last_s="60x100 1500x4 stale 0x50"),
         {"a retired job keeps its result": failed_jobs("1x150", last_s="60x150"),
          "its node restarts": failed_jobs("1x100 stale _x8 0 1x50", last_s="60x100 stale _x8 0x50")}),
    Case("JobFailed", "35m", {**QUORUM, **LEASE}, JOB_FAILED, failed_jobs("1x100 stale", "1x100 2x50"),
         {"a node returns with an old record": failed_jobs("_x135 1x15", "0x150"),
          "the job has succeeded since": failed_jobs("1x100 0x50", "1x100 0x50")}),
    Case("TwoLeaders", "3m", LEASE, "2 pods report that they lead shop/billing.",
         {named("is_leader", LEASE, pod="a"): "1x20", named("is_leader", LEASE, pod="b"): "0x3 1x20"},
         {"a handover between two scrapes": {named("is_leader", LEASE, pod="a"): "1x10 0x20",
                                              named("is_leader", LEASE, pod="b"): "0x9 1x20"},
          "leaders of two leases": {named("is_leader", LEASE, pod="a"): "1x20",
                                    named("is_leader", {**LEASE, "lease": "carts"}, pod="b"): "1x20"}},
         ("critical",)),
    Case("LeaderlessTooLong", "40m", {**QUORUM, **LEASE},
         "shop/billing had candidates but no leader for 25% of the last hour.", leaderless("1x19 0x59 1x300", "1x300"),
         {"nobody wants it": leaderless("0x300", "0x300"),
          "one failover": leaderless("1x19 0x1 1x300", "1x300"),
          "one failover of a new lease": leaderless("_x130 1x2 0 1x40", "_x130 1x44"),
          "an outage, which had its own alert": leaderless("1x19 0x59 1x300", "1x300", "1x19 0x53 1x300")}),
    Case("HighNumberOfLeaderChanges", "18m", {**QUORUM, **LEASE},
         "shop/billing was taken from its leader 5 times in 15 minutes.",
         {named("term_taken", NODE, **LEASE): "0x20 1x8 2x8 3x8 4x8 5x60"},
         {"two handovers of a rollout": {named("term_taken", NODE, **LEASE): "0x20 1x8 2x80"},
          "a job each minute": {named("term", NODE, **LEASE): "1+1x100",
                                named("term_taken", NODE, **LEASE): "0x40 _x60"},
          "nodes forget the term when they restart": {
              named("term_taken", NODE, **LEASE): "0x20 1x8 0x8 2x8 0x80"},
          "a node that was away has an old term": {
              named("term_taken", NODE, **LEASE): "7x100",
              named("term_taken", QUORUM, pod="node-1", **LEASE): "3x20 4x8 5x8 6x8 7x60"}}),
    Case("ClientsRefused", "20m", QUORUM, "Nodes of quorum default refused 40 connections in 10 minutes.",
         {named("sessions_refused_total", NODE, reason="identity"): "0+1x120"},
         {"nobody new": {named("sessions_refused_total", NODE, reason="identity"): "40x120"}}),
    Case("SidecarStale", "4m", {**LEASE, "pod": "billing-0"},
         "The sidecar of billing-0 does not know who holds shop/billing.",
         {**STALE, **leaderless("1x20", "0x20"), named("quorum_available", {"quorum": "other"}): "0x20"},
         {"it knew again": {named("lease_fresh", LEASE, pod="billing-0"): "0x6 1x20"},
          "its quorum is lost": {**STALE, **leaderless("0x20", "0x20", available="0x20")},
          "its quorum is unseen": {**STALE, **nodes("quorum_available", "1x2 stale")}}),
    Case("ShardsUnowned", "5m", {**QUORUM, **LEASE}, "3 shards of shop/billing have no owner.", shards("13x40"),
         {"all are owned": shards("16x40"),
          "they move in a rolling update": shards("15x7 16x2 14x7 16x2 15x7"),
          "the quorum is lost, which has its own alert": {**shards("0x40"), **nodes("quorum_available", "0x40")}},
         ("critical",)),
    Case("SeriesDropped", "17m", QUORUM, "12 leases of quorum default have no series of their own.",
         nodes("lease_series_dropped", "12x80"), {"all have": nodes("lease_series_dropped", "0x80")}, ("info",)),
    Case("OperatorDown", "12m", QUORUM, "Prometheus no longer sees any operator replica of quorum default.",
         nodes("reconcile_is_active", "1x4 _x100", "0x4 _x100"),
         {"one replica is seen": nodes("reconcile_is_active", "1x4 _x100", "0x100"),
          "there never was one": nodes("quorum_available", "1x100")}),
    Case("OperatorInactive", "4m", QUORUM, "No operator replica of quorum default is active.",
         nodes("reconcile_is_active", "0x20", "0x20"),
         {"one stands by": nodes("reconcile_is_active", "0x20", "1x20")}),
    Case("TermsRepeat", "5m", QUORUM, "Quorum default grants terms that it has granted before.",
         {named("repeated_term", {**QUORUM, **LEASE}): "7x20",
          named("repeated_term", {**QUORUM, **LEASE}, lease="mails"): "3x20"},
         {"the terms were raised": {named("repeated_term", {**QUORUM, **LEASE}): "7x4 stale"}},
         severities=("critical",)),
    Case("ReconcileStale", "30m", QUORUM, "The operator of quorum default has reconciled nothing for 15 minutes.",
         reconciles(3, "7x200"),
         {"it looks at everything from time to time": reconciles(3, "7x19 9x19 11x19 13x19 15x19 17x19 19x19"),
          "there is nothing to look at": reconciles(0, "7x200")}),
    Case("ReconcileFailing", "20m", {**QUORUM, "kind": "lease", "result": "error"},
         "The operator failed 40 times in 10 minutes to reconcile objects of kind lease "
         "(error).", reconciles(3, "0+1x120", "error"),
         {"they succeed": reconciles(3, "0+1x120")}),
    Case("CertificateExpiresSoon", "20m", {**NODE, "kind": "leaf"},
         "The leaf certificate of node-0 expires in 6d 23h 40m 0s.", certificate(7),
         {"it is renewed in time": certificate(30), "the webhook has its own alert": certificate(7, "webhook")}),
    Case("CertificateExpiresSoon", "10m", QUORUM, EXPIRES_TOMORROW, certificate(1),
         {"a week is no emergency": certificate(7)}, ("critical",)),
    Case("CertificateExpiresSoon", "10m", QUORUM, EXPIRES_TOMORROW,
         {LEAF: "86400x4 stale", SEEN_BY_A_PEER: "1x4 0x40"},
         {"the node returns with a new one": {LEAF: "86400x4 stale _x25 9000000x20", SEEN_BY_A_PEER: "1x4 0x26 1x20"},
          "the node was removed": {LEAF: "86400x4 stale", SEEN_BY_A_PEER: "1x4 stale"}}, ("critical",)),
    Case("WebhookCertificateExpiresSoon", "20m", {**NODE, "kind": "webhook"},
         "The webhook certificate of node-0 expires in 6d 23h 40m 0s.", certificate(7, "webhook"),
         {"it is renewed in time": certificate(30, "webhook"), "it is another certificate": certificate(7)}),
    Case("WebhookCertificateExpiresSoon", "10m", QUORUM,
         "The webhook certificate of quorum default expires in 23h 50m 0s.", certificate(1, "webhook"),
         {"a week is no emergency": certificate(7, "webhook")}, ("critical",)),
    Case("CertificateRefused", "7m", NODE, "node-0 cannot use its renewed certificate files.",
         nodes("certificate_refused", "1x40"), {"half-written files, once": nodes("certificate_refused", "1x2 0x40")}),
    Case("FaultRepeats", "54m", {**QUORUM, "fault": "LeaderLeaseOperatorInactive"},
         "The fault of LeaderLeaseOperatorInactive was present for 45% of the last hour.",
         nodes("reconcile_is_active", each_minute(1, 0, 0, 1)),
         {"it is rare": nodes("reconcile_is_active", each_minute(1, 0, 1, 1)),
          "its own alert has fired": nodes("reconcile_is_active", f"0x20 {each_minute(1, 0, 0, 1)}"),
          "the quorum keeps losing its majority": {**nodes("reconcile_is_active", each_minute(1, 0, 0, 1)),
                                                   **nodes("quorum_available", each_minute(1, 1, 1, 0))}}),
]  # fmt: skip
