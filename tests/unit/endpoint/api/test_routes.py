"""Tests the endpoint's routes, answers, log and read-only port, over an election that answers as it is told."""

import json
import logging
import re
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families

from leaderlease.base.http.messages import HttpError, Request, Response
from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.api.activity import LOGGED_PATHS_MAX, OTHER_LEASES_MAX, WARNING_REPEAT_S
from leaderlease.endpoint.api.answers import lease_response
from leaderlease.endpoint.api.bodies import read_write
from leaderlease.endpoint.api.routes import LeaseApi
from leaderlease.endpoint.api.status import StatusApi
from leaderlease.endpoint.election.records import foreign
from leaderlease.endpoint.messages import STATUS, ElectionStatus, Record, Refusal, Write
from support.lease_bodies import COLLECTION, PATH, PROTOBUF, SERVE_AS, request

LEASE = "shop/billing"
CLAIM = request("PUT", b'{"spec": {"holderIdentity": "a", "leaseDurationSeconds": 15}}')
NOW = datetime(2027, 1, 15, 8, tzinfo=UTC)
NOW_MS = NOW.timestamp() * 1_000
HELD = Record(
    holder="a", duration_s=15, term=2**40 + 7, acquired_unix_ms=NOW_MS - 90_000, renewed_unix_ms=NOW_MS - 11_000
)
NOT_OPEN = Refusal(Code.NOT_OPEN, "the declaration is closed")
ELSEWHERE = Refusal(Code.HELD_ELSEWHERE, "pod-b holds it")


class Served:
    """Both APIs, and the ``Election`` behind them."""

    def __init__(self, *, passes_through: bool = False, is_gated: bool = False) -> None:
        self.answer: Record | Refusal | Exception = HELD
        self.state = ElectionStatus(phase="free")
        self.writes: list[Write] = []
        self.now_s = 100.0
        self.api = LeaseApi(
            self, lease=LEASE, serve_as=SERVE_AS, passes_through=passes_through, clock=lambda: self.now_s
        )
        upstream = (lambda: 3) if passes_through else None
        self.status_api = StatusApi(
            self.api, self, lease=LEASE, identity="pod-a", upstream_connections=upstream, is_gated=is_gated
        )

    async def read(self) -> Record:
        if isinstance(self.answer, Exception):
            raise self.answer
        return HELD

    async def write(self, write: Write) -> Record | Refusal:
        self.writes.append(write)
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer

    def status(self) -> ElectionStatus:
        return self.state

    async def ask(self, asked: Request, answer: Record | Refusal | Exception = HELD) -> Response:
        self.answer = answer
        assert self.api.serves(asked.path)
        return await self.api.handle(asked)

    def document(self, name: str = LEASE) -> Any:
        return json.loads(self.status_api.handle(request("GET", path=f"/v1/leases/{name}")).body)

    def metrics(self) -> dict[tuple[str, ...], float]:
        families = text_string_to_metric_families(self.status_api.handle(request("GET", path="/metrics")).body.decode())
        return {
            (one.name.removeprefix("leaderlease_"), *one.labels.values()): one.value
            for family in families
            for one in family.samples
        }


def _refusal(response: Response) -> tuple[int, str]:
    return response.status, json.loads(response.body)["details"]["causes"][0]["reason"]


def _logged(caplog: pytest.LogCaptureFixture) -> list[tuple[str, str]]:
    ours = (record for record in caplog.records if record.name == "leaderlease.endpoint.api")
    return [(record.levelname, record.getMessage().removeprefix(f"{LEASE}: ")) for record in ours]


# --- answers -------------------------------------------------------------------------------------------------


def test_l10_term_is_in_the_version_and_the_annotation_and_not_in_the_transitions() -> None:
    assert json.loads(lease_response(HELD, SERVE_AS, NOW).body) == {
        "kind": "Lease",
        "apiVersion": "coordination.k8s.io/v1",
        "metadata": {
            "name": "my.controller",
            "namespace": "kube-system",
            "resourceVersion": "1099511627783",
            "annotations": {"leaderlease.dev/term": "1099511627783"},
        },
        "spec": {
            "holderIdentity": "a",
            "leaseDurationSeconds": 15,
            "acquireTime": "2027-01-15T07:58:30.000000Z",
            "renewTime": "2027-01-15T07:59:49.000000Z",
            "leaseTransitions": 0,
        },
    }


def test_l9_holder_in_another_pod_has_always_just_renewed() -> None:
    spec = json.loads(lease_response(foreign("b", 7), SERVE_AS, NOW).body)["spec"]
    assert spec["acquireTime"] == spec["renewTime"] == "2027-01-15T08:00:00.000000Z"


def test_l9_vacant_lease_has_every_field_and_expired_long_ago() -> None:
    assert json.loads(lease_response(Record(holder="", duration_s=1, term=0), SERVE_AS, NOW).body)["spec"] == {
        "holderIdentity": "",
        "leaseDurationSeconds": 1,
        "acquireTime": "2000-01-01T00:00:00.000000Z",
        "renewTime": "2000-01-01T00:00:00.000000Z",
        "leaseTransitions": 0,
    }


@pytest.mark.parametrize(
    ("agent", "holder", "has_time"),
    [
        ("Kubernetes Java Client/27.0.1", "", False),
        ("Kubernetes Java Client/27.0.1", "leaderlease/b", True),
        ("fabric8-kubernetes-client/7.5.2", "", True),
    ],
)
def test_l9_only_the_java_client_sees_a_vacant_lease_without_its_acquire_time(
    agent: str, holder: str, has_time: bool
) -> None:
    response = lease_response(Record(holder=holder, duration_s=1, term=0), SERVE_AS, NOW, agent=agent)
    assert ("acquireTime" in json.loads(response.body)["spec"]) == has_time


@given(st.text(), st.integers(1, 2**31 - 1), st.integers(0, 2**63), st.floats(0, 1e13))
def test_every_answer_can_be_written_back(holder: str, duration_s: int, term: int, unix_ms: float) -> None:
    record = Record(holder=holder, duration_s=duration_s, term=term, acquired_unix_ms=unix_ms, renewed_unix_ms=unix_ms)
    body = lease_response(record, SERVE_AS, NOW).body
    assert read_write(request("PUT", body), SERVE_AS) == Write(holder=holder, duration_s=duration_s, version=str(term))
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z", json.loads(body)["spec"]["acquireTime"])


@pytest.mark.parametrize("code", Code)
async def test_l11_every_refusal_is_a_status_that_no_client_retries(code: Code) -> None:
    response = await Served().ask(CLAIM, Refusal(code, "the cause"))
    status = json.loads(response.body)
    reasons = {
        400: "BadRequest",
        403: "Forbidden",
        404: "NotFound",
        405: "MethodNotAllowed",
        409: "AlreadyExists" if code is Code.ALREADY_EXISTS else "Conflict",
        413: "RequestEntityTooLarge",
        415: "UnsupportedMediaType",
        422: "Invalid",
    }
    assert (status["kind"], status["apiVersion"], status["status"]) == ("Status", "v1", "Failure")
    assert (status["code"], status["reason"]) == (response.status, reasons[response.status])
    assert status["message"].endswith(f"({code}): the cause")
    assert _refusal(response) == (STATUS[code], code)
    assert ("field" in status["details"]["causes"][0]) == (response.status == 422)
    assert b"retry" not in response.body.lower()
    assert b"retry-after" not in dict(response.headers)


@pytest.mark.parametrize("asked", [CLAIM, request("GET")], ids=["write", "read"])
async def test_l11_bug_is_logged_and_answered_with_409(asked: Request, caplog: pytest.LogCaptureFixture) -> None:
    response = await Served().ask(asked, ZeroDivisionError("the bug"))
    assert _refusal(response) == (409, Code.INTERNAL_ERROR)
    assert "ZeroDivisionError: the bug" in caplog.text


async def test_l13_get_is_answered_in_json_whatever_it_accepts_or_watches() -> None:
    served = Served()
    asked = request("GET", accept=PROTOBUF)
    asked.query["watch"] = "true"
    response = await served.ask(asked)
    assert (response.status, response.content_type) == (200, b"application/json")
    assert json.loads(response.body)["spec"]["holderIdentity"] == "a"
    assert not served.writes


# --- routes --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "path",
    [
        COLLECTION,
        f"{PATH}/",
        f"{PATH}/status",
        f"{PATH}-2",
        f"/{PATH}",
        PATH.upper(),
        PATH.replace("my.", "my-"),
        PATH.replace("kube-system", "default"),
        PATH.replace("/v1/", "/v1/watch/"),
        "/version",
    ],
)
async def test_l17_only_the_exact_path_stays_here(path: str) -> None:
    passing = Served(passes_through=True).api
    assert passing.serves(PATH)
    assert not passing.serves(path)
    served = Served()
    response = await served.ask(request("PUT", CLAIM.body, path=path))
    assert _refusal(response) == (404, Code.UNKNOWN_PATH)
    assert SERVE_AS in json.loads(response.body)["message"]
    assert not served.writes


async def test_l13_create_gets_409_only_in_the_namespace_of_the_lease() -> None:
    served = Served()
    response = await served.ask(request("POST", CLAIM.body, path=COLLECTION))
    assert _refusal(response) == (409, Code.ALREADY_EXISTS)
    assert SERVE_AS in json.loads(response.body)["message"]
    assert (await served.ask(request("POST", path=COLLECTION.replace("kube-system", "default")))).status == 404
    assert not served.writes


@pytest.mark.parametrize("method", ["DELETE", "POST", "HEAD", "OPTIONS", "put"])
async def test_l13_other_methods_get_405(method: str) -> None:
    served = Served()
    response = await served.ask(request(method, CLAIM.body))
    assert _refusal(response) == (405, Code.METHOD_NOT_ALLOWED)
    assert response.headers == [(b"allow", b"GET, PUT, PATCH")]
    assert not served.writes


@pytest.mark.parametrize(
    "headers",
    [
        {"host": "example.com:4042"},
        {"host": "intranet"},
        {"host": ""},
        {"host": "127.0.0.1.example.com"},
        {"host": "localhost:4042@example.com"},
        {"host": "0.0.0.0:4042"},
        {"host": "example.com", "origin": "http://localhost"},
        {"origin": "https://example.com"},
        {"origin": "http://localhost.example.com"},
        {"origin": "null"},
        {"sec_fetch_site": "cross-site"},
    ],
    ids=str,
)
async def test_l14_foreign_sender_gets_403(headers: dict[str, str]) -> None:
    served = Served()
    for method in ("GET", "PUT"):
        assert _refusal(await served.ask(request(method, CLAIM.body, **headers))) == (403, Code.FOREIGN_ORIGIN)
    assert not served.writes


@pytest.mark.parametrize(
    "headers",
    [
        {"host": "127.0.0.1"},
        {"host": "127.0.0.2:443"},
        {"host": "LocalHost:4042"},
        {"host": "[::1]:4042"},
        {"origin": "https://127.0.0.1:4042"},
        {"sec_fetch_site": "none"},
    ],
    ids=str,
)
async def test_l14_sender_on_loopback_is_served(headers: dict[str, str]) -> None:
    assert (await Served().ask(request("PUT", CLAIM.body, **headers))).status == 200


# --- the log and the read-only port --------------------------------------------------------------------------


async def test_log_has_each_new_refusal_and_the_write_that_ends_it(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "leaderlease.endpoint.api")
    served = Served()
    for answer in (ELSEWHERE, ELSEWHERE, HELD, NOT_OPEN, NOT_OPEN, HELD, HELD, NOT_OPEN):
        await served.ask(CLAIM, answer)
    warning = ("WARNING", "refused a request (NotOpen): the declaration is closed")
    assert _logged(caplog) == [
        ("INFO", "received the first request for its Lease"),
        ("DEBUG", "refused a request (HeldElsewhere): pod-b holds it"),
        warning,
        ("INFO", "accepted a write"),
        warning,
    ]


async def test_warning_between_ordinary_refusals_is_repeated_once_a_minute(caplog: pytest.LogCaptureFixture) -> None:
    served = Served()
    for _ in range(9):
        await served.ask(CLAIM, NOT_OPEN)
        await served.ask(CLAIM, ELSEWHERE)
        served.now_s += WARNING_REPEAT_S / 4
    assert [level for level, _ in _logged(caplog)].count("WARNING") == 3


def test_other_leases_are_listed_and_logged_within_bounds(caplog: pytest.LogCaptureFixture) -> None:
    served = Served(passes_through=True)
    names = [f"kube-system/other-{number}" for number in range(OTHER_LEASES_MAX + 2)]
    for name in ("kube-node-lease/host", "kube-system/No\nName", names[0], *names):
        namespace, _, short = name.partition("/")
        served.api.serves(f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{short}")
    assert served.document()["endpoint"]["other_leases"] == names[2:]
    assert served.document()["endpoint"]["requests"] == 0
    assert _logged(caplog) == [("WARNING", f"the program asked for another Lease: {name}") for name in names[:-2]]


def test_other_lease_is_no_warning_once_the_program_uses_the_served_one(caplog: pytest.LogCaptureFixture) -> None:
    served = Served(passes_through=True)
    served.api.serves(PATH)
    served.api.serves(f"{COLLECTION}/other")
    assert served.document()["endpoint"]["other_leases"] == ["kube-system/other"]
    assert "WARNING" not in dict(_logged(caplog))


async def test_document_shows_the_latest_refusal_until_a_write_is_accepted() -> None:
    served = Served()
    assert served.document()["endpoint"]["last_request_ms"] is None
    served.state = ElectionStatus(
        phase="free", leader="pod-b", term=6, trouble="no node answers", cause="CannotConnect"
    )
    await served.ask(CLAIM, NOT_OPEN)
    served.now_s += 2
    await served.ask(request("GET"))
    served.now_s += 0.5
    assert served.document("billing") == {
        "lease": LEASE,
        "identity": "pod-a",
        "is_leader": False,
        "leader": "pod-b",
        "term": 6,
        "state": "waiting",
        "reason": "no node answers",
        "cause": "CannotConnect",
        "endpoint": {
            "serve_as": SERVE_AS,
            "phase": "free",
            "claimant": "",
            "requests": 2,
            "last_request_ms": 500,
            "refusal": {
                "code": "NotOpen",
                "status": 403,
                "message": NOT_OPEN.message,
                "age_ms": 2_500,
                "field": "",
                "least_duration_s": 0,
            },
            "other_leases": [],
        },
    }
    await served.ask(CLAIM)
    assert served.document()["endpoint"]["refusal"] is None


@pytest.mark.parametrize(
    ("phase", "remaining_ms", "state", "leads"),
    [
        ("free", 0, "waiting", False),
        ("claiming", 9_000, "waiting", False),
        ("claimed", 9_000, "leading", True),
        ("claimed", 0, "leading", False),
        ("closing", 9_000, "stepping_down", False),
    ],
)
def test_only_a_claimed_and_valid_lease_counts_as_leading(
    phase: str, remaining_ms: int, state: str, leads: bool
) -> None:
    served = Served()
    served.state = ElectionStatus(phase=phase, remaining_ms=remaining_ms)
    assert (served.document()["state"], served.document()["is_leader"]) == (state, leads)
    assert served.metrics()["is_leader", "shop", "billing"] == leads
    assert served.metrics()["lease_remaining_seconds", "shop", "billing"] == (9 if leads else 0)


async def test_metrics_count_answers_by_status_and_code() -> None:
    served = Served(passes_through=True)
    served.state = ElectionStatus(phase="free", term=2**40 + 7, elected=2, lost=1, is_connected=True)
    for answer in (HELD, NOT_OPEN, NOT_OPEN):
        await served.ask(CLAIM, answer)
    expected = {
        ("endpoint_responses_total", "shop", "billing", "200", ""): 1,
        ("endpoint_responses_total", "shop", "billing", "403", "NotOpen"): 2,
        ("endpoint_upstream_connections",): 3,
        ("term", "shop", "billing"): 2**40 + 7,
        ("elected_total", "shop", "billing"): 2,
        ("lost_total", "shop", "billing"): 1,
        ("lease_fresh", "shop", "billing"): 1,
        ("connected",): 1,
    }
    assert expected.items() <= served.metrics().items()
    assert ("endpoint_upstream_connections",) not in Served().metrics()


def test_refusals_of_the_write_gate_have_their_own_counter_and_the_last_one_is_reported() -> None:
    counter = ("endpoint_refused_writes_total", "shop", "billing")
    assert counter not in Served().metrics()
    served = Served(passes_through=True, is_gated=True)
    assert (served.metrics()[counter], served.document()["endpoint"]["refused_write"]) == (0, None)
    for method in ("POST", "POST", "DELETE"):
        served.api.activity.note_refused_write(method, "/api/v1/nodes")
    served.now_s += 2
    assert served.metrics()[counter] == 3
    assert served.document()["endpoint"]["refused_write"] == {"request": "DELETE /api/v1/nodes", "age_ms": 2_000}
    # The alert EndpointRefusing reads these, and a refused standby is no fault of the election.
    assert (served.api.activity.answers, served.document()["endpoint"]["refusal"]) == ({}, None)


def test_write_gate_logs_each_path_once_and_only_a_limited_number(caplog: pytest.LogCaptureFixture) -> None:
    activity = Served().api.activity
    for number in range(2 * LOGGED_PATHS_MAX):
        for method in ("PUT", "PATCH"):
            activity.note_refused_write(method, f"/api/v1/nodes/{number}")
    *paths, last = caplog.messages
    assert [one.rpartition(": ")[2] for one in paths] == [f"PUT /api/v1/nodes/{n}" for n in range(LOGGED_PATHS_MAX)]
    assert str(LOGGED_PATHS_MAX) in last
    assert activity.refused_writes == 4 * LOGGED_PATHS_MAX


def test_refused_path_is_logged_as_one_short_word(caplog: pytest.LogCaptureFixture) -> None:
    Served().api.activity.note_refused_write("POST", "/api/v1/\n\x1b [event=Elected]" + "x" * 100_000)
    [message] = caplog.messages
    assert re.fullmatch(r".*: POST [\w/%]{1,400}", message)


def test_endpoint_is_ready_without_a_quorum() -> None:
    served = Served()
    served.state = ElectionStatus(phase="free", trouble="no node answers")
    assert [served.status_api.handle(request("GET", path=path)).status for path in ("/livez", "/readyz")] == [200, 200]
    assert served.metrics()["lease_fresh", "shop", "billing"] == served.metrics()["connected",] == 0


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [("GET", "/v1/leases/other/billing", 404), ("POST", "/v1/leases/billing", 405), ("PUT", PATH, 404)],
)
def test_read_only_port_serves_nothing_else(method: str, path: str, status: int) -> None:
    with pytest.raises(HttpError) as raised:
        Served().status_api.handle(request(method, CLAIM.body, path=path))
    assert raised.value.status == status
