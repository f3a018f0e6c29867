"""When the write gate is open, and which requests need that (L25, L26)."""

import pytest

from leaderlease.endpoint.election import events
from leaderlease.endpoint.election.state import ClaimPhase
from leaderlease.endpoint.election.writes import Verdict, decide, open_term
from leaderlease.endpoint.messages import Write
from support.elections import DURATION_MS, OPEN, TERM, Election, claimed

SHOP = "/api/v1/namespaces/shop"
EXEMPT = (f"{SHOP}/secrets", "/apis/example.com")
EIGHTH_MS = DURATION_MS / 8


def term_of(election: Election) -> int:
    return open_term(election.state, election.context)


def is_exempt(request: str, *, is_upgrade: bool = False) -> bool:
    method, target = request.split(" ", 1)
    verdicts = [decide(method, target, is_upgrade=is_upgrade, exempt=EXEMPT, term=term) for term in (0, TERM)]
    assert verdicts in ([Verdict.EXEMPT, Verdict.EXEMPT], [Verdict.REFUSED, Verdict.IN_TERM])
    return verdicts[0] is Verdict.EXEMPT


def test_l25_gate_is_closed_until_all_checks_of_the_claim_have_passed() -> None:
    election = Election()
    assert term_of(election) == 0
    election.write(Write(holder="a", duration_s=15))
    election.step(events.DeclarationRead(1, OPEN))
    election.grant()
    assert term_of(election) == 0
    election.step(events.DeclarationRead(1, OPEN))
    assert term_of(election) == TERM


def test_l25_release_closes_the_gate_at_once() -> None:
    election = claimed()
    election.write(Write(holder=""))
    assert (election.state.phase, term_of(election)) == (ClaimPhase.CLOSING, 0)


def test_l25_gate_closes_an_eighth_before_the_validity_ends() -> None:
    election = claimed()
    election.remaining_ms = EIGHTH_MS + 1
    assert term_of(election) == TERM
    election.remaining_ms = EIGHTH_MS
    assert term_of(election) == 0


def test_l25_gate_closes_an_eighth_before_a_silent_program_loses_the_lease() -> None:
    election = claimed()
    election.now_ms += DURATION_MS - EIGHTH_MS - 1
    assert term_of(election) == TERM
    election.now_ms += 1
    assert term_of(election) == 0
    assert election.renew(Write(holder="a", duration_s=15)) is None
    assert term_of(election) == TERM


def test_l25_restarted_endpoint_opens_when_it_has_resumed_its_term() -> None:
    election = Election()
    election.step(events.Inherited(claimant="a", asked_s=15, term=TERM))
    assert term_of(election) == 0
    election.grant()
    assert term_of(election) == TERM


@pytest.mark.parametrize(
    "request_line",
    [
        f"GET {SHOP}/pods",
        f"HEAD {SHOP}/pods/a",
        f"GET {SHOP}/services/a/proxy/../b",
        f"POST {SHOP}/events?timeout=10s",
        f"PATCH {SHOP}/events/a.17f",
        f"PATCH {SHOP}/events/system%3Aa.17f",
        f"POST {SHOP}/%65vents/",
        "PUT /apis/events.k8s.io/v1/namespaces/shop/events/a",
        "POST /apis/authentication.k8s.io/v1/tokenreviews",
        "POST /apis/authorization.k8s.io/v1/selfsubjectrulesreviews",
        "POST /apis/authorization.k8s.io/v1/namespaces/shop/localsubjectaccessreviews",
        f"POST {SHOP}/serviceaccounts/a/token",
        f"POST {SHOP}/secrets",
        f"DELETE {SHOP}/secrets/a?gracePeriodSeconds=0",
        "PUT /apis/example.com/v1/things/a/status",
    ],
)
def test_l26_harmless_or_listed_request_always_passes(request_line: str) -> None:
    assert is_exempt(request_line)


@pytest.mark.parametrize(
    "request_line",
    [
        *(f"{method} {SHOP}/pods/a" for method in ("POST", "PUT", "PATCH", "DELETE", "OPTIONS", "get", "Head")),
        f"DELETE {SHOP}/pods/a?dryRun=All",
        f"POST {SHOP}/pods?watch=true",
        f"POST {SHOP}/services/a/proxy/b",
        "PUT /apis/coordination.k8s.io/v1/namespaces/shop/leases/other",
        f"DELETE {SHOP}/events",
        f"post {SHOP}/events",
        f"POST {SHOP}/Events",
        f"POST {SHOP}/eventsources",
        f"PUT {SHOP}/configmaps/events",
        f"POST {SHOP}/pods/a/events",
        f"POST {SHOP}/events/a/proxy",
        f"POST {SHOP}/pods/a/proxy{SHOP}/events",
        f"POST {SHOP}/pods?a={SHOP}/events",
        "PUT /api/v1/namespaces/events",
        "POST /api/v1/namespaces/events/pods",
        "POST /apis/other.example/v1/namespaces/shop/events",
        "POST /apis/events-k8s.io/v1/namespaces/shop/events",
        "POST /apis/other.example/v1/tokenreviews",
        "POST /apis/rbac.authorization.k8s.io/v1/clusterroles",
        "POST /apis/authorization.k8s.io/v1/policies",
        "DELETE /apis/authentication.k8s.io/v1/tokenreviews",
        f"PUT {SHOP}/serviceaccounts/token",
        f"POST {SHOP}/pods/a/token",
        f"POST {SHOP}/serviceaccounts/a/token/b",
        f"POST {SHOP}/secretstores",
        "POST /apis/example.com.au/v1/things",
        f"PUT {SHOP}",
    ],
)
def test_l26_any_other_request_needs_the_lease(request_line: str) -> None:
    assert not is_exempt(request_line)


@pytest.mark.parametrize(
    "target",
    [
        *(f"{SHOP}/secrets/{rest}" for rest in ("../pods", "..", "./a", "%2e%2e/pods", "..%2Fpods", "%252e%252e/pods")),
        *(f"{SHOP}/secrets/{rest}" for rest in ("/pods", "..;/pods", "..\\pods", "a%00", "..%0A")),
        f"{SHOP}%2Fpods%2Fa%2Fproxy/events",
        f"{SHOP}/events/a%2Fproxy",
        f"{SHOP}/events/..",
        f"{SHOP}#/events",
        f"{SHOP}%3F/events",
        f"/{SHOP}/events",
        f"ftp://host{SHOP}/events",
        "*",
    ],
)
def test_l26_no_spelling_of_a_path_exempts_a_write(target: str) -> None:
    assert not is_exempt(f"POST {target}")


@pytest.mark.parametrize(
    "target",
    [
        f"{SHOP}/pods?watch=true",
        f"{SHOP}/pods?resourceVersion=1&watch=1",
        f"{SHOP}/pods?watch",
        "/api/v1/namespaces?%77atch=True",
        "/apis/apps/v1/deployments?watch=true&watch=false",
        "/api/v1/watch/namespaces/shop/pods/a",
        f"{SHOP}/secrets/a",
    ],
)
def test_l26_watch_over_websocket_always_passes(target: str) -> None:
    assert is_exempt(f"GET {target}", is_upgrade=True)


@pytest.mark.parametrize(
    "request_line",
    [
        *(f"GET {SHOP}/pods/a/{action}" for action in ("exec", "attach", "portforward", "proxy", "exec?watch=true")),
        f"GET {SHOP}%2Fpods%2Fa/exec?watch=true",
        f"GET {SHOP}/pods/watch/exec",
        "GET /api/v1/namespaces/watch/pods/a/exec",
        "GET /api/v1/watch/namespaces/shop/pods/a/exec",
        "GET /api/v1/nodes/a/proxy?watch=true",
        *(f"GET /apis/a.example/v1/tunnels?{query}" for query in ("", "watch=False&watch=1", "watch=0", "a=watch")),
        f"HEAD {SHOP}/pods/a/exec",
        f"POST {SHOP}/pods?watch=true",
    ],
)
def test_l26_any_other_upgrade_needs_the_lease(request_line: str) -> None:
    assert not is_exempt(request_line, is_upgrade=True)
