"""The operator's Prometheus metrics, which use a dedicated registry."""

from collections.abc import Callable, Iterable, Mapping

from prometheus_client import CollectorRegistry, Counter, Histogram, disable_created_metrics
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from leaderlease.background.backlog import DROPPED_HELP, dropped_lines
from leaderlease.version import __version__

CertificateState = tuple[Mapping[str, float], bool]
"""When each certificate in use expires (Unix seconds, by kind), and whether the files on disk are invalid."""
ReadPerLease = Callable[[], Mapping[tuple[str, str], int]]
"""A function that returns the values of a gauge, by the namespace and the name of a lease."""
ReadShards = Callable[[], Mapping[tuple[str, str], tuple[int, int]]]
"""A function that returns the numbers of held shards and of all shards, by the namespace and the name of their set."""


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

    def demand(self, read: ReadPerLease) -> None:
        """Register the gauge of the pods that have no leader."""
        text = "Pods that ask for the lease while nobody leads; 0 if somebody leads."
        self.registry.register(_PerLease("leaderlease_pods_without_leader", text, read))

    def repeats(self, read: ReadPerLease) -> None:
        """Register the gauge of the leases whose terms repeat."""
        text = "Highest term of the lease from before the quorum began to repeat terms."
        self.registry.register(_PerLease("leaderlease_repeated_term", text, read))

    def shards(self, read: ReadShards) -> None:
        """Register the gauges of the sets of shards."""
        self.registry.register(_Shards(read))

    def certificates(self, read: Callable[[], Iterable[CertificateState]]) -> None:
        """Register gauges for this process's TLS certificates."""
        self.registry.register(_Certificates(read))


class _PerLease(Collector):
    def __init__(self, name: str, text: str, read: ReadPerLease) -> None:
        self._name = name
        self._text = text
        self._read = read

    def collect(self) -> Iterable[Metric]:
        gauge = GaugeMetricFamily(self._name, self._text, labels=["namespace", "lease"])
        for key, value in self._read().items():
            gauge.add_metric(key, value)
        yield gauge


class _Shards(Collector):
    def __init__(self, read: ReadShards) -> None:
        self._read = read

    def collect(self) -> Iterable[Metric]:
        counts = self._read()
        labels = ["namespace", "lease"]
        shards = GaugeMetricFamily("leaderlease_operator_shards", "Shards of the set.", labels=labels)
        owned = GaugeMetricFamily("leaderlease_operator_shards_held", "Shards that have an owner.", labels=labels)
        for key, (held, total) in counts.items():
            shards.add_metric(key, total)
            owned.add_metric(key, held)
        return (shards, owned)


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
