"""Names that begin with ``./``, in a real quorum. Files in a folder stand for those that the kubelet writes."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import leaderlease
from leaderlease import blocking, testing
from leaderlease.base.parsing.names import parse_leases, stored_name
from leaderlease.client import arguments
from leaderlease.conventions import namespace
from leaderlease.errors import ConfigError
from support.cli_fixtures import cli, no_settings  # noqa: F401
from support.commands import Cli
from support.waiting import until

Arrange = Callable[[dict[str, str]], None]
POD = {"KUBERNETES_SERVICE_HOST": "127.0.0.1"}
INJECTED = {"LEADERLEASE_POD_DIR": "injected"}
UNKNOWN = "this pod does not know its namespace; give the container the variable POD_NAMESPACE"


@pytest.fixture(autouse=True)
def arrange(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Arrange:
    """Begin outside a pod. The result sets variables, and writes a file for each name with a slash."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("POD_NAMESPACE", raising=False)
    monkeypatch.setattr(namespace, "PATH_SERVICE_ACCOUNT", "account")
    monkeypatch.setattr(namespace, "PATH_HOSTS", Path("etc/hosts"))

    def apply(facts: dict[str, str]) -> None:
        for name, text in facts.items():
            if "/" in name:
                Path(name).parent.mkdir(exist_ok=True)
                Path(name).write_text(text)
            else:
                monkeypatch.setenv(name, text)

    return apply


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, "default"),
        ({"etc/hosts": "127.0.0.1 localhost\n"}, "default"),
        ({"LEADERLEASE_NAMESPACE": "shop", "POD_NAMESPACE": "other"}, "shop"),
        ({**POD, "POD_NAMESPACE": "shop", "account/namespace": "other"}, "shop"),
        ({**POD, **INJECTED, "injected/namespace": "shop", "account/namespace": "other"}, "shop"),
        ({**POD, "POD_NAMESPACE": "", "account/namespace": "shop\n"}, "shop"),
        ({"account/namespace": "shop"}, "shop"),
    ],
)
def test_dot_is_the_first_namespace_that_is_found(arrange: Arrange, facts: dict[str, str], expected: str) -> None:
    arrange(facts)
    assert arguments.lease_name("./jobs/a b") == stored_name(f"{expected}/jobs/a b")


@pytest.mark.parametrize(
    ("facts", "message"),
    [
        (POD, UNKNOWN),
        (INJECTED, UNKNOWN),
        ({"etc/hosts": "# Kubernetes-managed hosts file (host network).\n"}, UNKNOWN),
        ({"POD_NAMESPACE": "shop/jobs"}, "POD_NAMESPACE.*shop/jobs"),
        ({"account/namespace": ""}, "account/namespace"),
    ],
)
def test_pod_without_a_valid_namespace_never_uses_default(
    arrange: Arrange, facts: dict[str, str], message: str
) -> None:
    arrange(facts)
    with pytest.raises(ConfigError, match=message):
        arguments.lease_name("./billing")
    assert arguments.lease_name("shop/billing") == "shop/billing"


@pytest.mark.parametrize("name", [".", "./", "../billing", "././billing", "./Billing", "shop/./report"])
def test_other_dots_are_refused_as_they_were_written(name: str) -> None:
    with pytest.raises(ConfigError) as raised:
        arguments.lease_name(name)
    assert repr(name) in str(raised.value)


def test_dot_of_a_sidecar_is_its_flag_and_nodes_refuse_it() -> None:
    assert parse_leases(["./billing"], "shop") == ("shop/billing",)
    with pytest.raises(ConfigError):
        stored_name("./billing")


def test_import_needs_no_namespace_but_the_start_does(arrange: Arrange) -> None:
    arrange(POD)
    elector = leaderlease.Elector("./billing")
    with pytest.raises(ConfigError, match=UNKNOWN):
        elector.start()
    with testing.Quorum():
        elector.start()
        until("the Elector leads", lambda: elector.is_leader)
        assert elector.only(lambda: elector.lease.name)() == "default/billing"


def test_two_namespaces_hold_the_same_name_apart_and_results_have_full_names(arrange: Arrange) -> None:
    with testing.Quorum() as quorum, blocking.connect() as client:
        arrange({"POD_NAMESPACE": "staging"})
        with quorum.held_elsewhere("./jobs/report"):
            assert not client.try_acquire("./jobs/report", "alice")
            arrange({"POD_NAMESPACE": "shop"})
            with client.lead("./jobs/report", "alice") as lease:
                assert lease.name == "shop/jobs/report"
                assert [info.name for info in client.list("./jobs/")] == [lease.name]
                assert next(client.watch("./jobs/")).name == lease.name
        client.declare("./queues", shards=2)
        assert list(client.declared("./q")) == ["shop/queues"]


def test_commands_take_the_dot(arrange: Arrange, cli: Cli) -> None:  # noqa: F811
    with testing.Quorum():
        arrange({"POD_NAMESPACE": "shop", "LEADERLEASE_LEASE": "./jobs/report"})
        assert cli("declare", "./jobs", "--keys").code == 0
        command = [sys.executable, "-m", "leaderlease", "run", "--once", "--", "printenv", "LEASE_NAME"]
        assert (
            subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stdout
            == "shop/jobs/report\n"
        )
        for line in ("get ./jobs/report", "get ./jobs/", "get --prefix ./jobs/r", "why ./jobs/report"):
            assert "shop/jobs/report" in cli(*line.split()).out


def test_job_finds_its_namespace_at_each_call_and_runs_once_in_each(arrange: Arrange) -> None:
    arrange(POD)

    @leaderlease.once_per("24h", "./jobs/own-{tenant}")
    def sync(tenant: str) -> str:
        return tenant

    assert sync.__wrapped__("acme") == "acme"
    with pytest.raises(ConfigError, match=UNKNOWN):
        sync("acme")
    arrange({"POD_NAMESPACE": "staging"})
    with testing.Quorum() as quorum:
        assert sync("acme") == "acme"
        arrange({"POD_NAMESPACE": "shop"})
        with quorum.held_elsewhere("shop/jobs/own-acme"):
            assert sync("acme") is None
        assert sync("acme") == "acme"


async def test_async_client_shares_the_shards_of_its_namespace(arrange: Arrange) -> None:
    arrange({"POD_NAMESPACE": "shop"})

    async def work(shard: int, lease: leaderlease.Lease) -> None:
        raise LookupError(lease.name)

    with testing.Quorum():
        async with leaderlease.connect() as client:
            await client.declare("./queues", shards=1)
            with pytest.raises(LookupError, match="shop/queues/0"):
                await client.shards("./queues", "alice", work)
