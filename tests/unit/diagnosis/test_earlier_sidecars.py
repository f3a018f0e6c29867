"""The texts of 0.10.0 that tests/compat does not get from a real sidecar."""

import pytest

from leaderlease.diagnosis.facts import EndpointReport, RefusalReport, SidecarReport
from leaderlease.diagnosis.sidecars import FORMER, obstacle_in, report_in_log


@pytest.mark.parametrize(
    ("reason", "cause"),
    [
        ("could not connect to a:1, b:1: unknown host; check the address", "DnsFailure"),
        ("could not connect to a:1, b:1: a:1: unknown host; b:1: connection refused", "CannotConnect"),
        ("a:1: it belongs to cluster x, but this client is connected to cluster y", "OtherCluster"),
        ("this pod lacks the label leaderlease.dev/inject, so its Lease endpoint does not compete", "InjectionMissed"),
    ],
)
def test_text_counts_only_if_the_report_lacks_the_key_cause(reason: str, cause: str) -> None:
    assert obstacle_in(SidecarReport("waiting", reason))[0] == cause
    assert obstacle_in(SidecarReport("waiting", reason, cause=""))[0] == ""


def test_log_of_an_endpoint_is_read_without_codes() -> None:
    paused = "a/x is Paused: the lease is not granted to a new holder"
    texts = (
        "the program asked for another Lease: a/other",
        "elected, term 4, for 'a'",
        "term 4 was lost: revoked",
        f"refused a request (NodeRefused): {paused}",
    )
    log = "\n".join(f"2030-01-01 12:00:00,000 I leaderlease.endpoint: a/x: {text}" for text in texts)
    endpoint = EndpointReport(requests=1, refusal=RefusalReport("NodeRefused", paused), other_leases=("a/other",))
    assert report_in_log(log, "a/x") == SidecarReport(FORMER, endpoint=endpoint, cause="Paused")


def test_token_that_an_earlier_node_refuses_without_a_code_is_recognized() -> None:
    reason = "this client was rejected by a:1: it refuses this client: token: it has expired"
    assert obstacle_in(SidecarReport("waiting", reason, cause="CannotConnect"))[0] == "TokenRefused"
