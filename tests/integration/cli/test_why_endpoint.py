"""``why`` and ``transfer`` with real Lease endpoints and a real node, without Kubernetes."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from leaderlease.wire.spec import Spec
from support.commands import Cli
from support.endpoints import LeaseEndpoints, code_of, declare, lease_path
from support.processes import Quorum
from support.waiting import until

LONG = Spec(600_000)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with Quorum(tmp_path_factory.mktemp("node"), 1, auto_declare=False) as made:
        yield made.endpoints[0]


@pytest.fixture
def endpoints(node: str, tmp_path: Path) -> Iterator[LeaseEndpoints]:
    made = LeaseEndpoints(tmp_path, [node])
    yield made
    made.close()


def why(cli: Cli, node: str, name: str) -> dict[str, Any]:
    return json.loads(cli("why", name, "--endpoints", node, "-o", "json").out)


def expect(cli: Cli, node: str, name: str, reason: str, words: str) -> dict[str, Any]:
    """Wait for this reason and these words, and check that the endpoint is named once."""

    def look() -> dict[str, Any] | None:
        answer = why(cli, node, name)
        print(answer["reason"], answer["message"])
        return answer if answer["reason"] == reason and words in answer["message"] else None

    answer = until(f"{name} has the reason {reason}", look)
    assert [one["name"] for one in answer["candidates"]] == ["web"]
    assert "kubectl" not in answer["advice"]
    return answer


@pytest.mark.slow
def test_unfit_duration_is_explained_until_the_recommended_command_has_run(
    cli: Cli, node: str, endpoints: LeaseEndpoints
) -> None:
    name = "shop/short"
    endpoint = endpoints.start("web", name)
    for duration_ms, code, words in ((3_000, "DurationTooShort", "too short"), (None, "PermanentLock", "permanent")):
        declare(node, name, Spec(duration_ms))
        endpoint.until_answer((422, code), "a", 15)
        found = expect(cli, node, name, "DurationUnfit", words)
        assert code in found["message"]
        _, *command = shlex.split(found["command"])
        assert cli(*command).code == 0
        assert why(cli, node, name)["candidates"] == []
    endpoint.until_accepted("a", 15)


def test_sealed_endpoint_is_explained_until_the_lease_is_open_for_it(
    cli: Cli, node: str, endpoints: LeaseEndpoints
) -> None:
    name = "shop/sealed"
    declare(node, name, LONG)
    endpoint = endpoints.start("web", name, "--sealed")
    endpoint.until_answer((403, "NotOpen"), "a")
    assert "--sealed" in expect(cli, node, name, "NotSealed", name)["advice"]
    declare(node, name, Spec(600_000, replaces="shop/other"))
    endpoint.until_answer((403, "OpenForOtherLease"), "a")
    expect(cli, node, name, "ReplacesMismatch", "shop/other")
    declare(node, name, Spec(600_000, replaces=name))
    assert why(cli, node, name)["candidates"] == []


@pytest.mark.slow
def test_bad_request_is_explained_until_a_write_is_accepted(cli: Cli, node: str, endpoints: LeaseEndpoints) -> None:
    name = "shop/bad"
    declare(node, name, LONG)
    endpoint = endpoints.start("web", name)
    # An elector with another Lease name first reads that Lease, and then tries to create it.
    assert code_of(endpoint.ask("GET", lease_path("shop/typo"))) == (404, "UnknownPath")
    assert code_of(endpoint.ask("POST", endpoint.path.rpartition("/")[0], "{}")) == (409, "AlreadyExists")
    expect(cli, node, name, "OtherLease", "shop/typo")
    endpoint.get()
    until("the program has found its Lease", lambda: why(cli, node, name)["reason"] == "NoCandidate")
    endpoint.put("leaderlease/a")
    expect(cli, node, name, "RequestRefused", "(InvalidIdentity)")
    endpoint.until_accepted("a")
    endpoint.ask("PUT", endpoint.path, "{", Content_Type="application/json")
    expect(cli, node, name, "Held", "(Malformed)")
    endpoint.until_accepted("a")
    until("the refusal is withdrawn", lambda: "refused" not in why(cli, node, name)["message"])


@pytest.mark.slow
@pytest.mark.parametrize("replaces", ["", "shop/served"])
def test_transfer_says_that_an_endpoint_ignores_it(
    cli: Cli, node: str, endpoints: LeaseEndpoints, replaces: str
) -> None:
    name = "shop/transfer-open" if replaces else "shop/transfer"
    declare(node, name, Spec(600_000, replaces=replaces))
    endpoints.start("web", name, serve_as=replaces).until_accepted("a", 300)
    late = cli("transfer", name, "--endpoints", node, "--wait", "200ms")
    absent = cli("transfer", name, "--endpoints", node, "--to", "other")
    assert (late.code, absent.code) == (75, 1)
    for ran in (late, absent):
        assert "Lease endpoint" in ran.err
        assert "stop its pod or program" in ran.err
        assert replaces in ran.err
    assert ("--max-remaining" in late.err) == (not replaces)
