"""Each refusal of a real Lease endpoint is explained, whether it is read from its report or from its log."""

import asyncio
import json
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import trustme
from msgspec.structs import replace

from leaderlease.cli.connection import Connection
from leaderlease.cli.lease_facts import ask_nodes
from leaderlease.conventions.endpoint import Code
from leaderlease.diagnosis import refusals
from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.explanation import Explanation, Term
from leaderlease.diagnosis.facts import PodFacts, Replacement
from leaderlease.diagnosis.sidecars import parse_report, report_in_log
from leaderlease.local.ports import free_ports
from leaderlease.wire.spec import Spec
from support.causes import reworded
from support.certificates import issue_files, write
from support.endpoints import LeaseEndpoint, LeaseEndpoints, code_of, declare, lease_path
from support.processes import Quorum
from support.refusals import names
from support.sidecars import Reply
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until

SERVED = "kube-system/controller"
OPEN = Spec(60_000, source="kubernetes", replaces=SERVED)
JSON = {"Content_Type": "application/json"}
_numbers = count(1)


class Stage:
    """A lease at a real node, and the pod of one real endpoint."""

    def __init__(self, directory: Path, node: str) -> None:
        self.node = node
        self.name = f"shop/app-{next(_numbers)}"
        self.endpoints = LeaseEndpoints(directory, [node])
        self.declare(OPEN)

    def declare(self, spec: Spec) -> None:
        declare(self.node, self.name, spec)

    def make(self, *options: str, serve_as: str = SERVED) -> LeaseEndpoint:
        return self.endpoints.make("web-0", self.name, "--pod-uid", "uid-0", *options, serve_as=serve_as)

    def start(self, *options: str, serve_as: str = SERVED) -> LeaseEndpoint:
        return self.make("--sealed", *options, serve_as=serve_as).start()

    def answers(self, endpoint: LeaseEndpoint, **changes: Any) -> list[Explanation]:
        """Return the answer for a user who reads the endpoint's report, and for one who reads its log."""
        facts = asyncio.run(ask_nodes(Connection((self.node,), None, PATIENCE_S), self.name))
        facts = replace(facts, has_resource=True, is_kubectl=True, replacement=Replacement(SERVED))
        leases = frozenset({facts.short_name})
        pod = PodFacts(name="web-0", uid="uid-0", leases=leases, sidecar="injected", serves=endpoint.serve_as)
        reports = (parse_report(json.dumps(endpoint.report()).encode()), report_in_log(endpoint.output, self.name))
        return [explain(replace(facts, pods=(replace(pod, report=one, **changes),))) for one in reports]

    def expect(self, endpoint: LeaseEndpoint, reason: str, words: str = "", **changes: Any) -> Explanation:
        """Wait until both users get this reason, with these words and a next command."""

        def look() -> Explanation | None:
            found = self.answers(endpoint, **changes)
            print([(one.reason, one.message) for one in found])
            return found[0] if all(one.reason == reason and words in one.message for one in found) else None

        answer = until(f"the report and the log show {reason}", look)
        assert answer.command or reason in ("Held", "NotAdmitted")
        return answer


def expect_code(endpoint: LeaseEndpoint, cause: str) -> None:
    """Wait until the report has this code, and the log has it whatever its texts say."""
    until("the report has the code", lambda: endpoint.report()["cause"] == cause)
    until("the log has it", lambda: report_in_log(reworded(endpoint.output, "words"), endpoint.lease).cause == cause)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Quorum(tmp_path_factory.mktemp("node"), 1, auto_declare=False) as made:
        yield made.endpoints[0]


@pytest.fixture
def stage(tmp_path: Path, node: str) -> Iterator[Stage]:
    made = Stage(tmp_path, node)
    yield made
    made.endpoints.close()


def test_every_code_has_exactly_one_kind_of_explanation() -> None:
    kinds = (refusals.ORDINARY, refusals.SHOWN_BY_FRESHER_FACTS, refusals.ABOUT_THE_DECLARATION, refusals.ADVICE)
    assert sorted(code for kind in kinds for code in kind) == sorted(Code)


BAD_REQUESTS: dict[Code, Callable[[LeaseEndpoint], Reply]] = {
    Code.UNKNOWN_PATH: lambda one: one.ask("GET", "/apis"),
    Code.INVALID_DURATION: lambda one: one.put("a", 0),
    Code.INVALID_IDENTITY: lambda one: one.put("leaderlease/a"),
    Code.FOREIGN_ORIGIN: lambda one: one.ask("GET", one.path, Origin="https://example.com"),
    Code.MALFORMED: lambda one: one.ask("PUT", one.path, "{", **JSON),
    Code.DRY_RUN: lambda one: one.ask("PUT", f"{one.path}?dryRun=All", one.body("a"), **JSON),
    Code.METHOD_NOT_ALLOWED: lambda one: one.ask("DELETE", one.path),
    Code.TOO_LARGE: lambda one: one.ask("PUT", one.path, " " * 70_000, **JSON),
    Code.UNSUPPORTED_MEDIA_TYPE: lambda one: one.ask(
        "PATCH", one.path, "{}", Content_Type="application/apply-patch+yaml"
    ),
}


@pytest.mark.parametrize("log_format", first_in_ci(["text", "json"]))
def test_refused_request_is_named_until_a_write_is_accepted(stage: Stage, log_format: str) -> None:
    assert {*BAD_REQUESTS, Code.INTERNAL_ERROR} == set(refusals.ADVICE)
    endpoint = stage.start("--log-format", log_format)
    for code, send in BAD_REQUESTS.items():
        assert code_of(send(endpoint))[1] == code
        assert stage.expect(endpoint, "RequestRefused", f"({code})").advice.startswith(refusals.ADVICE[code])
    endpoint.until_accepted("a")
    until("the refusal is gone", lambda: all("refused" not in one.message for one in stage.answers(endpoint)))
    assert "delete the pod" in stage.expect(endpoint, "Held", SERVED).message

    endpoint.put("a", 0)
    stage.expect(endpoint, "Held", "(InvalidDuration)")


@pytest.mark.parametrize("log_format", first_in_ci(["text", "json"]))
def test_write_that_the_gate_refused_is_a_cause_until_the_program_competes_and_then_a_note(
    stage: Stage, tmp_path: Path, log_format: str
) -> None:
    write(tmp_path / "ca.crt", trustme.CA().cert_pem.bytes())
    endpoint = stage.make("--log-format", log_format, "--pass-through", str(tmp_path / "to"), "--gate-writes", "all")
    endpoint.variables = {
        "LEADERLEASE_SERVICE_ACCOUNT_DIR": str(tmp_path),
        "KUBERNETES_SERVICE_HOST": "127.0.0.1",
        "KUBERNETES_SERVICE_PORT": str(free_ports()),
    }
    endpoint.start()
    secrets = "/api/v1/namespaces/shop/secrets"
    assert endpoint.ask_securely("POST", f"{secrets}?fieldManager=a", "{}").status == 503
    for running_ms in (None, 1_000):
        answer = stage.expect(endpoint, "RequestRefused", f"(NotLeader): POST {secrets}", running_ms=running_ms)
        assert "'except' in leaderlease.dev/gate-writes" in answer.advice
        assert not answer.notes

    def has_note(answer: Explanation) -> bool:
        return any(f"web-0 refused POST {secrets}" in note and "'except'" in note for note in answer.notes)

    connection = Connection((stage.node,), None, PATIENCE_S)
    until(
        "the nodes know it", lambda: explain(asyncio.run(ask_nodes(connection, stage.name))).reason == "RequestRefused"
    )
    facts = asyncio.run(ask_nodes(connection, stage.name))
    assert "'except'" in explain(facts).advice
    (late,) = explain(replace(facts, terms=(Term(1, "web-0"),))).notes
    names(late, f"web-0 refused POST {secrets}", "late write", "standby", "'except'", "deposed leader")

    until("the refusal ages", lambda: endpoint.report()["endpoint"]["refused_write"]["age_ms"] > 10)
    assert endpoint.ask_securely("GET", endpoint.path).status == 200
    for answer in stage.answers(endpoint, running_ms=1_000):
        assert has_note(answer)
        assert "RequestRefused" not in (answer.reason, *(one.reason for one in answer.candidates))
    assert stage.answers(endpoint, running_ms=None)[0].reason == "ProgramNotRunning"

    # The program is started again, and exits after its write.
    until("time has passed", lambda: endpoint.report()["endpoint"]["last_request_ms"] > 10)
    assert endpoint.ask_securely("PUT", f"{secrets}/ca", "{}").status == 503
    stage.expect(endpoint, "RequestRefused", f"PUT {secrets}/ca", running_ms=None)


def test_duration_is_named_with_the_least_one_that_fits_until_it_is_set(stage: Stage) -> None:
    endpoint = stage.start()
    endpoint.until_answer((422, "DurationTooShort"), "a", 60)
    assert stage.expect(endpoint, "DurationUnfit").command.endswith("""-p '{"spec":{"leaseDuration":"62s"}}'""")
    stage.declare(replace(OPEN, duration_ms=62_000))
    assert [one.reason for one in stage.answers(endpoint)] == ["Electing", "Unknown"]
    endpoint.until_accepted("a", 60)


@pytest.mark.slow
def test_report_to_the_node_stands_in_for_the_pods_and_never_doubles_them(stage: Stage) -> None:
    endpoint = stage.start()
    endpoint.until_answer((422, "DurationTooShort"), "a", 60)

    def without_pods() -> Explanation | None:
        answer = explain(asyncio.run(ask_nodes(Connection((stage.node,), None, PATIENCE_S), stage.name)))
        return answer if answer.candidates else None

    relayed = until("the node knows the refusal", without_pods)
    direct = stage.expect(endpoint, "DurationUnfit")
    assert (relayed.reason, relayed.advice, relayed.candidates) == (direct.reason, direct.advice, direct.candidates)
    assert len(direct.candidates) == 1


@pytest.mark.slow
def test_refusals_that_follow_from_the_declaration_end_with_it(stage: Stage) -> None:
    endpoint = stage.start()
    for spec, answer, reason in (
        (replace(OPEN, replaces=""), (403, "NotOpen"), "NotSealed"),
        (replace(OPEN, mode="Paused"), (403, "NodeRefused"), "Paused"),
    ):
        stage.declare(spec)
        endpoint.until_answer(answer, "a")
        stage.expect(endpoint, reason)
        stage.declare(OPEN)
        assert stage.answers(endpoint)[0].reason == "Electing"
    stage.declare(replace(OPEN, identities=("web-1",)))
    endpoint.until_answer((403, "NodeRefused"), "a")
    stage.expect(endpoint, "NotAdmitted", "web-1")


@pytest.mark.slow
def test_permanent_lock_is_unfit_for_an_endpoint_without_the_seal(stage: Stage) -> None:
    stage.declare(Spec(None))
    endpoint = stage.make().start()
    endpoint.until_answer((422, "PermanentLock"), "a", 15)
    found = until("both show it", lambda: (two := stage.answers(endpoint))[1].candidates[0].reason != "Waiting" and two)
    assert [one.candidates[0].reason for one in found] == ["DurationUnfit"] * 2


@pytest.mark.slow
def test_endpoint_for_another_lease_than_the_replaced_one_is_named(stage: Stage) -> None:
    endpoint = stage.start(serve_as="kube-system/typo")
    endpoint.until_answer((403, "OpenForOtherLease"), "a")
    for sidecar in ("injected", "own"):
        stage.expect(endpoint, "ReplacesMismatch", "kube-system/typo", sidecar=sidecar)


@pytest.mark.slow
def test_program_that_uses_another_lease_or_none_is_named(stage: Stage) -> None:
    endpoint = stage.start()
    assert stage.answers(endpoint, running_ms=33_000)[0].reason == "Electing"
    assert stage.answers(endpoint, running_ms=600_000)[0].reason == "EndpointUnused"
    endpoint.ask("GET", lease_path("kube-system/other"))
    stage.expect(endpoint, "OtherLease", "kube-system/other")
    endpoint.get()
    assert stage.answers(endpoint, running_ms=600_000)[0].reason == "Electing"
    until("the log shows the request", lambda: stage.answers(endpoint)[1].reason == "Unknown")


@pytest.mark.slow
def test_ordinary_refusal_of_a_standby_is_no_obstacle(stage: Stage) -> None:
    stage.endpoints.start("web-1", stage.name, serve_as=SERVED).until_accepted("b")
    endpoint = stage.start("--log-level", "debug")
    endpoint.until_answer((409, "HeldElsewhere"), "a")
    for answer in stage.answers(endpoint):
        assert (answer.reason, [one.reason for one in answer.candidates]) == ("Held", ["Held", "Waiting"])


@pytest.mark.slow
def test_endpoint_without_a_connection_has_the_reasons_of_a_sidecar(stage: Stage, tmp_path: Path) -> None:
    def expect(node: str, reason: str, *options: str) -> None:
        stage.endpoints.endpoints = node
        endpoint = stage.start(*options)
        assert code_of(endpoint.put("a")) == (409, "NoMajority")
        stage.expect(endpoint, reason)
        expect_code(endpoint, reason)
        endpoint.kill()
        (tmp_path / "web-0.log").unlink()

    expect(f"127.0.0.1:{free_ports()}", "CannotConnect")
    cert, key, ca = issue_files(trustme.CA(), tmp_path / "tls")
    options = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca), "--auth", "tokens")
    with Quorum(tmp_path / "nodes", 1, options=options) as quorum:
        other = write(tmp_path / "other.crt", trustme.CA().cert_pem.bytes())
        expect(quorum.endpoints[0], "UntrustedCA", "--tls-ca", str(other))
        expect(quorum.endpoints[0], "TokenRefused", "--tls-ca", str(ca))


@pytest.mark.slow
def test_endpoint_of_a_pod_without_the_label_is_named(stage: Stage) -> None:
    endpoint = stage.make("--sealed")
    endpoint.variables["LEADERLEASE_POD_LABEL"] = ""
    stage.expect(endpoint.start(), "InjectionMissed", "without the label")
    expect_code(endpoint, "InjectionMissed")


@pytest.mark.slow
@pytest.mark.parametrize(("options", "code"), [(("--sealed",), "NotOpen"), ((), "NodeRefused")])
def test_undeclared_lease_has_its_own_code(stage: Stage, options: tuple[str, ...], code: str) -> None:
    stage.name = "shop/undeclared"
    endpoint = stage.make(*options).start()
    endpoint.until_answer((403, code), "a")
    expect_code(endpoint, "NotDeclared")
