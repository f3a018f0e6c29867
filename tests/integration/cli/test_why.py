"""``leaderlease why`` at real nodes: each cause that needs no Kubernetes, and the command that it recommends."""

import asyncio
import json
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trustme

from integration.node.test_auth import Secured
from leaderlease import LeaseRefused, blocking
from leaderlease.cli.connection import Connection
from leaderlease.cli.plugin.advice import Adviser
from leaderlease.cli.plugin.kubectl import Kubectl
from leaderlease.cli.why import explain_lease
from leaderlease.local.ports import free_ports
from leaderlease.wire.spec import Spec
from support.certificates import issue_files
from support.commands import Candidate, Cli
from support.durations import SHORT_LEASE
from support.endpoints import LeaseEndpoints, declare
from support.processes import Quorum
from support.refusals import refused
from support.relay import Relay
from support.waiting import PATIENCE_S, until
from unit.node.engine.requests.test_auth import ISSUER, KEY, jwks, token


@pytest.fixture(scope="module")
def strict(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The endpoint of a node that grants only declared leases."""
    with Quorum(tmp_path_factory.mktemp("strict"), 1, auto_declare=False) as made:
        yield made.endpoints[0]


def why(cli: Cli, name: str, endpoints: str, *options: str) -> dict[str, Any]:
    """Return the JSON answer, with the exit code under the key ``code``."""
    ran = cli("why", name, "--endpoints", endpoints, "-o", "json", *options)
    return {**json.loads(ran.out), "code": ran.code}


def until_reason(cli: Cli, name: str, endpoints: str, reason: str, *options: str) -> dict[str, Any]:
    answers = [{}]
    until(
        f"{name} has the reason {reason}",
        lambda: (
            answers.append(why(cli, name, endpoints, *options)) or answers[-1]["reason"] == reason or print(answers[-1])
        ),
    )
    return answers[-1]


def lacks(answer: dict[str, Any]) -> dict[str, str]:
    return {one["name"]: one["reason"] for one in answer["candidates"]}


def follow(cli: Cli, answer: dict[str, Any]) -> None:
    """Run the recommended command."""
    assert answer["advice"].endswith(answer["command"])
    program, *words = shlex.split(answer["command"])
    assert (program, cli(*words).code) == ("leaderlease", 0)


def test_held_lease_shows_its_holder_and_the_candidates_of_every_node(cli: Cli, quorum: Quorum) -> None:
    first, second, third = quorum.endpoints
    everybody = ",".join(quorum.endpoints)
    with Candidate(first, "why/held", "alice") as alice:
        alice.wait()
        with Candidate(second, "why/held", "bob"), Candidate(third, "why/held", "carol"):
            expected = {"alice": "Held", "bob": "Waiting", "carol": "Waiting"}
            until("all are listed", lambda: lacks(why(cli, "why/held", everybody)) == expected)
            answer = until(
                "all nodes answer", lambda: not (found := why(cli, "why/held", everybody))["notes"] and found
            )
            assert (answer["code"], answer["reason"], answer["term"]) == (0, "Held", 1)
            assert answer["holder"] == {"name": "alice", "pod_uid": ""}
            assert cli("why", "why/held", "--endpoints", everybody, "-o", "name").out == "alice\n"
            until("one endpoint leads to all", lambda: lacks(why(cli, "why/held", first)) == expected)


def test_screen_shows_the_recent_terms_and_the_time_without_a_leader(cli: Cli, strict: str) -> None:
    with blocking.connect(strict) as client:
        client.declare("why/terms", duration="1m")
        client.acquire("why/terms", "alice").release()
        client.acquire("why/terms", "bob")
        second, first = why(cli, "why/terms", strict)["transitions"]
        lines = cli("why", "why/terms", "--endpoints", strict).out.splitlines()
    assert (first["holder"], first["ended_by"], first["leaderless_ms"]) == ("alice", "released", None)
    assert (second["holder"], second["ended_by"]) == ("bob", "")
    assert second["leaderless_ms"] >= 0
    assert lines[:2] == ["why/terms: Held", "  bob leads, term 2"]
    assert [line.split()[:2] for line in lines[-2:]] == [["2", "bob"], ["1", "alice"]]


def test_undeclared_lease_is_explained_with_the_command_that_declares_it(cli: Cli, strict: str) -> None:
    with blocking.connect(strict) as client, pytest.raises(LeaseRefused):
        client.acquire("fresh/nightly", "alice")
    answer = why(cli, "fresh/nightly", strict)
    assert (answer["code"], answer["reason"], answer["holder"]) == (77, "NotDeclared", None)
    assert lacks(answer) == {"alice": "NotDeclared"}
    follow(cli, answer)
    answer = why(cli, "fresh/nightly", strict)
    assert (answer["code"], answer["reason"], answer["candidates"]) == (77, "NoCandidate", [])
    subprocess.run([sys.executable, "-m", *shlex.split(answer["command"])], check=True, timeout=PATIENCE_S)
    assert "term 1 was released" in why(cli, "fresh/nightly", strict)["message"]


@pytest.mark.parametrize("name", ["shop/biling", "shpo/billing", "default/billing"])
def test_misspelt_name_leads_to_the_declared_one(cli: Cli, strict: str, name: str) -> None:
    for declared in ("shop/billing", "shop/reports"):
        assert cli("declare", declared, "--endpoints", strict).code == 0
    answer = why(cli, name, strict)
    assert answer["reason"] == "NotDeclared"
    assert answer["message"].endswith("similar names: shop/billing")
    assert shlex.split(answer["command"])[:3] == ["leaderlease", "why", "shop/billing"]


def test_withdrawn_lease_is_not_a_similar_name(cli: Cli, strict: str) -> None:
    with blocking.connect(strict) as client:
        client.declare("deleted/payroll", duration="1m")
        client.acquire("deleted/payroll", "alice").release()
        assert "deleted/payroll" in why(cli, "other/payroll", strict)["message"]
        client.withdraw("deleted/payroll")
    for name in ("other/payroll", "deleted/payrol"):
        assert "deleted/payroll" not in why(cli, name, strict)["message"]


@pytest.mark.slow
def test_pod_gets_the_similar_names_that_are_still_declared(cli: Cli, tmp_path: Path) -> None:
    secured = Secured(tmp_path)
    tls = (secured.cert, secured.key, secured.ca)
    (tmp_path / "token").write_text(token(now_s=time.time()))
    with secured.quorum, blocking.connect(secured.quorum.endpoints, tls=tls, timeout=PATIENCE_S) as admin:
        admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))
        for name in ("shop/payroll-a", "shop/payroll-b"):
            admin.declare(name, duration="1m")
            admin.acquire(name, "alice").release()
        admin.withdraw("shop/payroll-a")
        options = ("--tls-ca", str(secured.ca), "--token-file", str(tmp_path / "token"), "-o", "json")
        ask = ("why", "shop/payroll", "--endpoints", ",".join(secured.quorum.endpoints), *options)
        answer = until("a name is similar", lambda: "shop/payroll-b" in (out := cli(*ask).out) and out)
    assert "shop/payroll-a" not in answer


def test_lease_that_was_granted_automatically_is_a_similar_name(cli: Cli, quorum: Quorum) -> None:
    with blocking.connect(quorum.endpoints[0]) as client:
        client.acquire("automatic/payroll", "alice").release()
    until(
        "the node lists the lease",
        lambda: "automatic/payroll" in why(cli, "automatic/payrol", quorum.endpoints[0])["message"],
    )


def test_lease_needs_no_declaration_at_nodes_that_declare_automatically(cli: Cli, endpoints: str) -> None:
    assert why(cli, "automatic/never-held", endpoints)["reason"] == "NoCandidate"


@pytest.mark.parametrize("mode", ["Paused", "ObserveOnly"])
def test_command_for_a_paused_lease_changes_nothing_but_the_mode(cli: Cli, strict: str, mode: str) -> None:
    name = f"why/{mode.lower()}"
    with blocking.connect(strict) as client:
        settings = {"duration": "7s", "lock_delay": "2s", "identities": ["a, b", "c"], "retry_period": "1s"}
        client.declare(name, **settings, preference="Priority", no_failback="1m")
        active = client.declaration(name).spec
        client.declare(name, **settings, preference="Priority", no_failback="1m", mode=mode)
        answer = why(cli, name, strict)
        assert (answer["code"], answer["reason"]) == (77, mode)
        follow(cli, answer)
        assert client.declaration(name).spec == active


def test_refused_identity_is_named_and_quoted_in_the_command_that_admits_it(cli: Cli, strict: str) -> None:
    odd = "it's $(me); `x`"
    with blocking.connect(strict) as client:
        client.declare("why/closed", duration="1m", identities=["alice"])
        with pytest.raises(LeaseRefused):
            client.acquire("why/closed", odd)
        answer = why(cli, "why/closed", strict)
        assert (answer["code"], answer["reason"], lacks(answer)) == (77, "NotAdmitted", {odd: "NotAdmitted"})
        follow(cli, answer)
        assert client.declaration("why/closed").spec.identities == ("alice", odd)
        assert why(cli, "why/closed", strict)["reason"] == "NoCandidate"


def test_refusal_at_an_announced_node_is_found(cli: Cli, quorum: Quorum, tmp_path: Path) -> None:
    (tmp_path / "token").write_text("secret")
    with blocking.connect(quorum.endpoints[1]) as client:
        client.declare("why/elsewhere", identities=["alice"])
        with pytest.raises(LeaseRefused):
            client.acquire("why/elsewhere", "typo")
    until_reason(cli, "why/elsewhere", quorum.endpoints[0], "NotAdmitted")
    answer = why(cli, "why/elsewhere", quorum.endpoints[0], "--token-file", str(tmp_path / "token"))
    assert answer["reason"] == "NotAdmitted"


def test_announced_ip_address_is_not_used_if_the_given_endpoints_have_their_names_checked(
    cli: Cli, tmp_path: Path
) -> None:
    """At an IP address, a client trusts every server certificate of the CA."""
    secured = Secured(tmp_path)
    tls = ("--tls-cert", str(secured.cert), "--tls-key", str(secured.key), "--tls-ca", str(secured.ca))
    with secured.quorum:
        address = secured.quorum.endpoints[0]
        until("all nodes are asked", lambda: not why(cli, "why/named", address, *tls)["notes"])
        (note,) = why(cli, "why/named", address.replace("127.0.0.1", "localhost"), *tls)["notes"]
    assert "node-1, node-2" in note


def test_endpoints_of_two_clusters_name_no_leader(cli: Cli, quorum: Quorum, strict: str) -> None:
    with blocking.connect(quorum.endpoints) as client:
        client.acquire("why/twice", "alice", duration="1m")
        answer = until_reason(cli, "why/twice", f"{quorum.endpoints[0]},{strict}", "Unknown")
    assert (answer["code"], answer["holder"], "several clusters" in answer["message"]) == (1, None, True)


def test_narrow_terminal_wraps_the_messages_of_candidates(
    cli: Cli, strict: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with blocking.connect(strict) as client, pytest.raises(LeaseRefused):
        client.acquire("narrow/screen", "alice")
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    out = cli("why", "narrow/screen", "--endpoints", strict).out
    assert "alice (NotDeclared) was refused, because\n  the lease is not declared\n" in out


@pytest.mark.slow
def test_holder_in_its_lock_delay_does_not_lead(cli: Cli, strict: str) -> None:
    with Relay([strict]) as relay, blocking.connect(relay.endpoints) as client:
        client.declare("why/delayed", duration=SHORT_LEASE, lock_delay="1m")
        client.acquire("why/delayed", "alice", timeout=PATIENCE_S)
        relay.cut()
        answer = until_reason(cli, "why/delayed", strict, "LockDelay")
    assert (answer["code"], answer["holder"], answer["candidates"]) == (77, None, [])
    assert "alice stopped renewing term 1" in answer["message"]
    (term,) = answer["transitions"]
    assert (term["ended_by"], term["ended_at_ms"] > term["acquired_at_ms"]) == ("expired", True)


def test_lock_delay_that_was_declared_after_the_grant_does_not_hide_the_holder(cli: Cli, strict: str) -> None:
    with blocking.connect(strict) as client:
        client.declare("why/redeclared", duration="50s")
        client.acquire("why/redeclared", "alice")
        client.declare("why/redeclared", duration="50s", lock_delay="1m")
        assert why(cli, "why/redeclared", strict)["reason"] == "Held"


def test_failures_of_the_nodes_are_told_apart(cli: Cli, tmp_path: Path) -> None:
    """One frozen node leaves the answer whole. Then the majority is lost, and then the disks."""
    options = ("--known-clusters", str(tmp_path / "known"))
    with Quorum(tmp_path / "data", options=options) as quorum:
        everybody = ",".join(quorum.endpoints)
        until_reason(cli, "why/x", everybody, "NoCandidate")
        quorum.nodes[0].process.send_signal(signal.SIGSTOP)
        # Waiting for the frozen node would outlast the limit of this test.
        answer = why(cli, "why/x", everybody, "--timeout", "1h")
        assert (answer["reason"], "node-0" in answer["notes"][0]) == ("NoCandidate", True)
        assert "node-0" in why(cli, "why/x", quorum.endpoints[1], "--timeout", "1h")["notes"][0]
        for node in quorum.nodes[:2]:
            node.kill()
        answer = until_reason(cli, "why/x", everybody, "NoMajority")
        assert (answer["code"], "1 of 3" in answer["message"]) == (75, True)
        assert shlex.split(answer["command"]) == ["leaderlease", "status", f"--endpoints={everybody}"]
        for node in quorum.nodes[:2]:
            shutil.rmtree(node.data)
            quorum.launch(node)
        answer = until_reason(cli, "why/x", everybody, "DisksLost")
        assert (answer["code"], "quorum recover" in answer["message"]) == (75, True)
        of_plugin = Connection(tuple(quorum.endpoints), tls=None, timeout_s=10, advise=Adviser(Kubectl(), "default"))
        assert "`kubectl describe leaderquorum default`" in asyncio.run(explain_lease(of_plugin, "why/x")).message


@pytest.mark.slow
def test_nodes_that_wait_for_an_era_say_how_long(cli: Cli, tmp_path: Path) -> None:
    with closing(Quorum(tmp_path, 1, options=("--era", "1", "--longest-grant", "1h"))) as quorum:
        quorum.launch_all()
        answer = until_reason(cli, "why/x", quorum.endpoints[0], "WaitingForEra")
    assert (answer["code"], "era 1 begins after 1h" in answer["message"]) == (75, True)


@pytest.mark.slow
def test_client_without_a_certificate_also_learns_that_the_nodes_wait_for_an_era(cli: Cli, tmp_path: Path) -> None:
    """These nodes cannot verify a token yet."""
    cert, key, ca = issue_files(trustme.CA(), tmp_path / "tls")
    secured = ("--tls-cert", str(cert), "--tls-key", str(key), "--tls-ca", str(ca), "--auth", "tokens")
    with closing(Quorum(tmp_path / "data", 1, options=(*secured, "--era", "1", "--longest-grant", "1h"))) as quorum:
        quorum.launch_all()
        until_reason(cli, "why/x", quorum.endpoints[0], "WaitingForEra", "--tls-ca", str(ca))


@pytest.mark.slow
def test_permanent_locks_wait_for_the_confirmation_after_a_recovery(cli: Cli, tmp_path: Path) -> None:
    with Quorum(tmp_path, 1) as quorum, blocking.connect(quorum.endpoints) as client:
        client.acquire("why/carried", "alice", duration="never", timeout=PATIENCE_S)
        quorum.stop()
    quorum.options = ("--era", "1", "--longest-grant", "0")
    with quorum:
        (endpoint,) = quorum.endpoints
        with Candidate(endpoint, "why/new", "bob", "never") as bob:
            assert lacks(until_reason(cli, "why/new", endpoint, "LocksWaiting")) == {"bob": "Waiting"}
            answer = why(cli, "why/carried", endpoint)
            assert (answer["code"], answer["reason"], answer["holder"]) == (77, "LocksWaiting", None)
            follow(cli, answer)
            bob.wait()
            assert why(cli, "why/new", endpoint)["reason"] == "Held"


def test_unreachable_nodes_are_an_answer_too(cli: Cli) -> None:
    endpoint = f"127.0.0.1:{free_ports()}"
    answer = why(cli, "why/x", endpoint)
    assert (answer["code"], answer["reason"]) == (69, "Unreachable")
    assert f"{endpoint}: connection refused" in answer["message"]


def test_name_without_a_namespace_is_refused(cli: Cli) -> None:
    refused(cli("why", "billing"), 2, "'billing'")


@pytest.mark.slow
def test_lease_of_an_endpoint_is_explained_as_far_as_the_nodes_know_it(cli: Cli, strict: str, tmp_path: Path) -> None:
    name, served = "shop/replacing", "kube-system/controller"
    declare(strict, name, Spec(60_000, source="kubernetes"))
    closed = why(cli, name, strict)
    assert (closed["reason"], "Lease endpoint" in closed["notes"][0]) == ("NoCandidate", True)
    declare(strict, name, Spec(60_000, source="kubernetes", replaces=served))
    unused = why(cli, name, strict)
    assert (unused["reason"], unused["command"]) == ("Unknown", f"kubectl leaderlease why {name}")
    endpoints = LeaseEndpoints(tmp_path, [strict])
    try:
        endpoint = endpoints.start("web-0", name, "--sealed", "--step-down-grace", "0s", serve_as=served)
        endpoint.until_accepted("a")
        held = why(cli, name, strict)
        assert (held["reason"], served in held["message"], "transfer" in held["message"]) == ("Held", True, True)
        endpoint.until_accepted("")
        assert served in until_reason(cli, name, strict, "Electing")["message"]
    finally:
        endpoints.close()
