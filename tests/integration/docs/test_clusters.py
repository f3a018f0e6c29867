"""Follows the multi-cluster recipe of docs/hosts.md with real nodes and sidecars.

A cluster is a signing key here, and a pod is the sidecar that ``leaderlease inject`` prints, as a local process.
"""

import re
import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from integration.docs.test_hosts import ALL, CERTIFICATES, DECLARE, PAGE, Hosts, hosts
from support.durations import LONG_LEASE, SHORT_LEASE
from support.manual import DOCS, ROOT, block
from support.sidecars import Sidecar
from support.tables import first_in_ci
from support.waiting import until
from unit.node.engine.requests.test_auth import KEY, OTHER, jwks, token

__all__ = ["hosts"]
TEXT = (DOCS / PAGE).read_text()
SETTINGS = block(PAGE, "toml", "[peers]")
SET_KEYS = block(PAGE, "python", "set_keys")
KEYS = {"east": KEY, "west": OTHER}
POD = "billing-0"
"""The name of the pod in every cluster."""
StartPod = Callable[[str, dict[str, str]], Sidecar]


def start_quorum(hosts: Hosts, settings: str) -> None:
    hosts.run(CERTIFICATES)
    hosts.start(settings, *ALL)
    hosts.wait_for("3 of 3 nodes work together")
    hosts.run(f"{DECLARE} --duration {LONG_LEASE}")


def with_certificates(hosts: Hosts) -> dict[str, str]:
    """Start the quorum, and return the variables that the user adds to the sidecar."""
    start_quorum(hosts, SETTINGS)
    ((cert, key),) = re.findall(r"in the sidecar, and set `(\w+)` and `(\w+)`", TEXT)
    return {cert: str(hosts.folder / "client.crt"), key: str(hosts.folder / "client.key")}


def with_tokens(hosts: Hosts) -> dict[str, str]:
    """Start the quorum, and give it the keys. The sidecar needs no further variables."""
    ((old, new),) = re.findall(r"In the settings of each node, replace `([^`]+)` with `([^`]+)`", TEXT)
    start_quorum(hosts, SETTINGS.replace(old, new))
    for cluster, key in KEYS.items():
        (hosts.folder / f"{cluster}.json").write_bytes(jwks(**{cluster: key}))
    hosts.run(f"python -c {shlex.quote(SET_KEYS)}")
    return {}


@pytest.fixture
def start_pod(hosts: Hosts) -> Iterator[StartPod]:
    """Yield a function that does the kubelet's part for the sidecar of examples/billing.yaml in a cluster."""

    def start(cluster: str, variables: dict[str, str]) -> Sidecar:
        folder = hosts.folder / cluster
        folder.mkdir()
        hosts.run(f"leaderlease inject -f {ROOT}/examples/billing.yaml > {folder}/injected.yaml")
        bodies = yaml.safe_load_all((folder / "injected.yaml").read_text())
        template = next(body["spec"]["template"] for body in bodies if body["kind"] == "Deployment")
        (folder / "ca.crt").write_text(template["metadata"]["annotations"]["leaderlease.dev/ca"])
        pod = {"namespace": "shop", "serviceaccount": {"name": "default"}, "pod": {"name": POD, "uid": cluster}}
        (folder / "token").write_text(token(KEYS[cluster], cluster, now_s=time.time(), **{"kubernetes.io": pod}))

        _, *words = template["spec"]["initContainers"][0]["args"]
        injected = dict(zip(words[::2], words[1::2], strict=True))
        options = [f"{flag}={injected[flag]}" for flag in ("--lease", "--endpoints", "--successor-preference")]
        options += [f"{flag}={folder / Path(injected[flag]).name}" for flag in ("--tls-ca", "--token-file")]
        sidecar = Sidecar(folder, POD, options)
        sidecar.variables = {"POD_NAMESPACE": "shop", "POD_UID": cluster, **variables}
        stack.callback(sidecar.kill)
        return sidecar.start()

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize("install", first_in_ci([with_tokens, with_certificates]))
def test_equal_pods_of_two_clusters_have_one_leader_also_after_the_loss_of_a_site(
    hosts: Hosts, start_pod: StartPod, install: Callable[[Hosts], dict[str, str]]
) -> None:
    variables = install(hosts)
    east = start_pod("east", variables)
    first = east.until_leader()["term"]
    west = start_pod("west", variables)
    seen = until("west knows the leader", lambda: (found := west.document())["leader"] and found)
    assert (seen["leader"], seen["identity"], seen["is_leader"], seen["term"]) == (POD, POD, False, first)
    assert east.is_leader()

    # Both sidecars list this node first. Its site loses no pod yet, so that nobody has to wait for an expiry.
    hosts.nodes[0].kill()
    verify = f"/v1/leases/billing/verify?term={first}"
    until("a majority confirms the term", lambda: east.ask("GET", verify).status == 200)
    assert (east.is_leader(), west.is_leader()) == (True, False)

    assert east.ask("POST", f"/v1/leases/billing/release?term={first}").status in (200, 202)
    assert west.until_leader()["term"] > first
    assert not east.is_leader()


@pytest.mark.slow
def test_other_cluster_leads_after_the_loss_of_the_site_with_the_leader(hosts: Hosts, start_pod: StartPod) -> None:
    variables = with_certificates(hosts)
    hosts.run(f"{DECLARE} --duration {SHORT_LEASE}")
    east = start_pod("east", variables)
    first = east.until_leader()["term"]
    west = start_pod("west", variables)
    hosts.nodes[0].kill()
    east.kill()
    assert west.until_leader()["term"] > first


@pytest.mark.slow
def test_keys_of_one_cluster_alone_lock_the_other_cluster_out(hosts: Hosts, start_pod: StartPod) -> None:
    """Each call replaces all keys, as it does when an operator sends those of its cluster."""
    with_tokens(hosts)
    program = SET_KEYS.replace('"west.json"', "")
    hosts.run(f"python -c {shlex.quote(program)}")
    west = start_pod("west", {})
    until("the nodes refuse the key", lambda: "'west'" in west.document()["reason"])
    start_pod("east", {}).until_leader()
