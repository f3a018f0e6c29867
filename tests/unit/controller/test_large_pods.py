"""One tenant's pod cannot stall the operator, however large its texts and lists are.

The inputs are so large that code with quadratic cost would exceed the timeout of the tests by far.
"""

import difflib
import json
from typing import Any

import pytest

from leaderlease.controller.injection.parameters import read_parameters
from leaderlease.controller.injection.probes import PATH_CHARS_MAX, probes
from leaderlease.controller.injection.sizing import Policies
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.pods import certificates_digest
from leaderlease.controller.kube.resource import LEADER_LEASE, POD
from leaderlease.diagnosis.similar import COMPARED_MAX, MISSING_MAX
from leaderlease.errors import ConfigError
from support.controller import Listener, RecordingQueue
from support.pods import make

PROBE = {"httpGet": {"path": "/app-health/app", "port": 15020}}


def containers(count: int) -> list[dict[str, Any]]:
    return [{"name": f"c{number}", "readinessProbe": PROBE} for number in range(count)]


def istio(original: dict[str, Any]) -> dict[str, Any]:
    return {"name": "istio-proxy", "env": [{"name": "ISTIO_KUBE_APP_PROBERS", "value": json.dumps(original)}]}


def test_certificates_without_an_end_are_read_in_linear_time() -> None:
    line = "-----BEGIN CERTIFICATE-----\n"
    assert certificates_digest(line * 200_000) == certificates_digest(line)


def test_probes_that_istio_has_rewritten_are_decoded_once() -> None:
    original = {f"/{number}": {} for number in range(100_000)} | {"/app-health/app": {"tcpSocket": {"port": 80}}}
    assert read_parameters(make("billing", {"containers": [*containers(20_000), istio(original)]})).app_port == 80


def test_long_path_that_all_probes_share_is_not_copied_for_each() -> None:
    spec = {"containers": [istio({"/app-health/app": {"httpGet": {"path": "/" * 10_000, "port": 80}}})]}
    assert [len(probe.path) for probe in probes(spec, containers(2))] == [PATH_CHARS_MAX] * 2


def test_containers_are_not_added_up_again_for_each_limit_range() -> None:
    ranges = ({"spec": {"limits": [{"type": "Pod", "max": {"cpu": "1"}}] * 20_000}},)
    found = read_parameters(make("billing", {"containers": containers(5_000)}), {}, Policies(ranges))
    assert found.resources["requests"]["cpu"] == "10m"


def test_label_that_the_api_server_has_not_validated_yet_is_split_once() -> None:
    with pytest.raises(ConfigError, match="400000"):
        read_parameters(make(".".join(f"a{number}" for number in range(400_000))))


def test_annotation_that_kubernetes_would_refuse_is_neither_parsed_nor_quoted() -> None:
    with pytest.raises(ConfigError, match="262144"):
        read_parameters(make(image="://" * 100_000))


def test_search_for_misspelt_leases_compares_a_bounded_number_of_names(monkeypatch: pytest.MonkeyPatch) -> None:
    queue = RecordingQueue()
    cache = Cache(queue, Listener())
    metadata = {"namespace": "shop", "uid": "uid", "resourceVersion": "1"}
    for number in range(100):
        cache.put(LEADER_LEASE, {"metadata": {**metadata, "name": f"shard-{number}"}})
    queue.take()
    compared = []
    ratio = difflib.SequenceMatcher.ratio
    monkeypatch.setattr(difflib.SequenceMatcher, "ratio", lambda self: compared.append(1) or ratio(self))
    names = ",".join(f"shrad-{number}" for number in range(42, 100))
    cache.put(POD, {"metadata": {**metadata, "name": "pod", "annotations": {"leaderlease.dev/lease": names}}})
    assert ("shop", "shard-42") in dict(queue.take())
    assert len(compared) <= 2 * MISSING_MAX * COMPARED_MAX  # difflib asks twice for each match
