"""Electors with the in-cluster configuration, whose other requests pass through to a real API server."""

import re
import shutil
from itertools import count
from pathlib import Path

import pytest

from electors.libraries import DEFAULT, ENDLESS, GO_AND_PYTHON, RUNTIME, each
from electors.world import Account, Pod, World
from support.apiserver import ApiServer
from support.installation import can_have_hosts
from support.prerequisites import require
from support.waiting import until

pytestmark = pytest.mark.xdist_group("API server")

RBAC = "/apis/rbac.authorization.k8s.io/v1"
UNTRUSTED = re.compile(r"x509|CERTIFICATE_VERIFY_FAILED|PKIX|InvalidCertificate")
_numbers = count(1)


@pytest.fixture
def account(api: ApiServer) -> Account:
    """A service account in a new namespace, which may edit ConfigMaps there and has no rights on Leases."""
    require(can_have_hosts(), "no mount namespaces")
    namespace, named = f"shop-{next(_numbers)}", {"metadata": {"name": "elector"}}
    api.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
    api.request("POST", accounts, named)
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["*"]}
    api.request("POST", f"{RBAC}/namespaces/{namespace}/roles", {**named, "rules": [rule]})
    binding = {
        "roleRef": {"kind": "Role", "name": "elector"},
        "subjects": [{"kind": "ServiceAccount", "name": "elector"}],
    }
    api.request("POST", f"{RBAC}/namespaces/{namespace}/rolebindings", named | binding)
    token = api.request("POST", f"{accounts}/elector/token", {"spec": {}})["status"]["token"]
    return Account(api, namespace, token)


def create_config_map(account: Account, name: str) -> None:
    account.api.request("POST", f"/api/v1/namespaces/{account.namespace}/configmaps", {"metadata": {"name": name}})


def reconciled(pod: Pod) -> list[str]:
    """Return the names of the ConfigMaps that the pod's controller has written."""
    return [one.detail for one in pod.elector.entries if one.event == "reconciled"]


def requested(account: Account) -> list[str]:
    """Return the URIs of the account's requests that the API server has logged, which it does after it has answered."""
    return [one["requestURI"] for one in account.api.audit() if account.namespace in one["user"]["username"]]


def leader_and_warm_standby(world: World, account: Account) -> list[Pod]:
    """The managers make their own lock and identity."""
    pods = [world.pod(name, account=account) for name in "ab"]
    for pod in pods:
        pod.start(RUNTIME, "--warm", "--reconcile", account.namespace, identity="")
        pods[0].elector.until("started")
    return pods


def test_l17_warm_standby_watches_through_the_endpoint_and_takes_over(world: World, account: Account) -> None:
    world.declare(ENDLESS)
    first, second = leader_and_warm_standby(world, account)
    for name in ("listed", "watched"):
        create_config_map(account, name)
        first.elector.until("reconciled", name)
        second.elector.until("seen", name)

    assert first.elector.stop() == 0
    create_config_map(account, "later")
    second.elector.until("reconciled", "later")
    assert (reconciled(first), reconciled(second)) == (["listed", "watched"], ["later"])
    until("the write is in the audit log", lambda: any("/configmaps/later" in path for path in requested(account)))
    assert not any("/leases" in path for path in requested(account))


@each(short=GO_AND_PYTHON)
def test_l16_library_trusts_the_endpoint_with_its_in_cluster_configuration(
    world: World, account: Account, library: str, tmp_path: Path
) -> None:
    world.declare(ENDLESS)
    pod = world.pod("a", account=account)
    pod.start(library).until("started")
    pod.elector.kill()

    # A library that verifies nothing would get this far, too.
    assert pod.volume is not None
    pod.volume = shutil.copytree(pod.volume, tmp_path / "without the endpoint's certificate")
    shutil.copy(account.api.home / "ca.crt", pod.volume)
    stranger = pod.start(library)
    until("it refuses the certificate", lambda: UNTRUSTED.search(stranger.output))
    assert not stranger.logged("started")


@pytest.mark.slow
def test_l18_managers_keep_their_roles_and_watch_again_after_the_endpoints_restart(
    world: World, account: Account
) -> None:
    world.declare(DEFAULT)
    first, second = leader_and_warm_standby(world, account)
    create_config_map(account, "before")
    first.endpoint.until_saved()
    for pod in (first, second):
        pod.elector.until("seen", "before")
        pod.endpoint.kill()
        pod.endpoint.start()
    world.check_keeps_leading(first)
    create_config_map(account, "after")
    first.elector.until("reconciled", "after")
    second.elector.until("seen", "after")


@pytest.mark.slow
def test_l18_manager_leads_and_is_replaced_without_the_api_server(world: World, account: Account) -> None:
    world.declare(DEFAULT)
    first, second = leader_and_warm_standby(world, account)
    create_config_map(account, "before")
    second.elector.until("seen", "before")
    account.api.kill_api()
    try:
        world.check_keeps_leading(first)
        first.kill()
        second.elector.until("started")
    finally:
        account.api.start_api()
    create_config_map(account, "after")
    second.elector.until("reconciled", "after", timeout_s=120)  # an informer backs off for up to a minute
