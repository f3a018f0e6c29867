"""The operator's Prometheus metrics, which use a dedicated registry."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from prometheus_client import CollectorRegistry, Counter, Histogram, disable_created_metrics
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from leaderlease.base.background.log_queue import DROPPED_HELP, dropped_lines
from leaderlease.version import __version__

CertificateState = tuple[Mapping[str, float], bool]
"""When each certificate in use expires (Unix seconds, by kind), and whether the files on disk are invalid."""
Key = tuple[str, str]
"""The namespace and the name of a lease."""
ReadPerLease = Callable[[], Mapping[Key, int]]
"""A function that returns the values of a gauge for each lease."""
ReadShards = Callable[[], Mapping[Key, tuple[int, int]]]
"""A function that returns the numbers of held shards and of all shards for each set."""
LabelsOf = Callable[[Key], dict[str, str]]
"""A function that returns the labels of a lease's series."""


class Metrics:
    """The Prometheus metrics for one operator replica."""

    def __init__(self) -> None:
        # Otherwise each series gets an unneeded ``_created`` series.
        disable_created_metrics()  # type: ignore[no-untyped-call]
        self.registry = CollectorRegistry()
        self.reconciles = Counter(
            "leaderlease_reconcile",
            "Reconciliations, by kind of object and result.",
            ["kind", "result"],
            registry=self.registry,
        )
        self.seconds = Histogram(
            "leaderlease_reconcile_duration_seconds",
            "Duration of one reconciliation, including writes.",
            ["kind"],
            buckets=[0.001 * 2**n for n in range(14)],
            registry=self.registry,
        )
        self.actions = Counter(
            "leaderlease_reconcile_actions", "Actions of the operator, by kind.", ["action"], registry=self.registry
        )
        self.requests = Counter(
            "leaderlease_api_requests", "Requests to the API server.", ["verb", "kind", "code"], registry=self.registry
        )
        self.injections = Counter(
            "leaderlease_injections",
            "Pods reviewed by the webhook, by result.",
            ["result"],
            registry=self.registry,
        )
        self.gaps = Counter(
            "leaderlease_reconcile_gaps",
            "Full lists made because a watch may have missed events.",
            registry=self.registry,
        )
        self.watched = Counter(
            "leaderlease_reconcile_watch_events", "Watch events received.", ["kind"], registry=self.registry
        )

    def count_request(self, verb: str, kind: str, code: int) -> None:
        """Count a request to the API server. ``code`` is 0 if there was no response."""
        self.requests.labels(verb, kind, str(code or "none")).inc()

    def gauges(self, read: Callable[[], dict[str, tuple[str, float]]]) -> None:
        """Register gauges that are computed on each scrape. ``read`` returns (help text, value) pairs keyed by name."""
        self.registry.register(_Gauges(read))

    def leases(self, labels_of: LabelsOf, *, demand: ReadPerLease, repeats: ReadPerLease, shards: ReadShards) -> None:
        """Register the gauges of the pods that have no leader, of the terms that repeat, and of the sets of shards."""
        self.registry.register(_PerLease(labels_of, demand, repeats, shards))

    def certificates(self, read: Callable[[], Iterable[CertificateState]]) -> None:
        """Register gauges for this process's TLS certificates."""
        self.registry.register(_Certificates(read))


@dataclass(eq=False)
class _PerLease(Collector):
    labels_of: LabelsOf
    demand: ReadPerLease
    repeats: ReadPerLease
    shards: ReadShards

    def collect(self) -> Iterable[Metric]:
        text = "Pods that ask for the lease while nobody leads; 0 if somebody leads."
        yield self._gauge("leaderlease_pods_without_leader", text, self.demand())
        text = "Highest term of the lease from before the quorum began to repeat terms."
        yield self._gauge("leaderlease_repeated_term", text, self.repeats())
        counts = self.shards()
        totals = {key: total for key, (_, total) in counts.items()}
        yield self._gauge("leaderlease_operator_shards", "Shards of the set.", totals)
        owned = {key: held for key, (held, _) in counts.items()}
        yield self._gauge("leaderlease_operator_shards_held", "Shards that have an owner.", owned)

    def _gauge(self, name: str, text: str, values: Mapping[Key, int]) -> Metric:
        gauge = GaugeMetricFamily(name, text)
        for key, value in values.items():
            gauge.add_sample(name, self.labels_of(key), value)
        return gauge


class _Certificates(Collector):
    def __init__(self, read: Callable[[], Iterable[CertificateState]]) -> None:
        self._read = read

    def collect(self) -> Iterable[Metric]:
        read = list(self._read())
        text = "Expiry time of a certificate in use, in Unix seconds."
        ends = GaugeMetricFamily("leaderlease_certificate_expiry_timestamp_seconds", text, labels=["kind"])
        for kind, end_s in (item for ends_s, _ in read for item in ends_s.items()):
            ends.add_metric([kind], end_s)
        yield ends
        text = "1 if the current certificate files are invalid, so that older certificates stay in use."
        is_refused = any(is_refused for _, is_refused in read)
        yield GaugeMetricFamily("leaderlease_certificate_refused", text, value=float(is_refused))


class _Gauges(Collector):
    def __init__(self, read: Callable[[], dict[str, tuple[str, float]]]) -> None:
        self._read = read

    def collect(self) -> Iterable[Metric]:
        for name, (text, value) in self._read().items():
            yield GaugeMetricFamily(name, text, value=value)
        info = GaugeMetricFamily(
            "leaderlease_build_info", "Version of the running software, as a label.", labels=["version"]
        )
        info.add_metric([__version__], 1)
        yield info
        yield CounterMetricFamily("leaderlease_log_lines_dropped", DROPPED_HELP, value=dropped_lines())
