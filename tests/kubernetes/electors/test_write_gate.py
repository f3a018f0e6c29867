"""kube-controller-manager and a controller-runtime program behind the write gate, judged by the audit log (L25)."""

import contextlib
import signal
import time
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from electors.libraries import DEFAULT, RUNTIME, Times, command_of
from support.apiserver import ApiServer, binary
from support.gated import Controller, Replica
from support.prerequisites import require
from support.processes import Quorum

pytestmark = [pytest.mark.xdist_group("API server"), pytest.mark.timeout(400)]

MANAGER = "kube-controller-manager"
both = pytest.mark.parametrize("program", [MANAGER, RUNTIME])
PAUSING = Times(lease=8, renew=6, retry=3, granted=9)
EAGER = Times(lease=8, renew=6, retry=1, granted=9)
UNAWARE = Times(lease=120, renew=110, retry=90, granted=125)
"""The program does not look at its Lease again during a test."""
HEALTHY_S = 600
OUTAGE_S = 40
BACKOFF_MAX_S = 180
_numbers = count(1)


@pytest.fixture
def quorum(tmp_path: Path) -> Iterator[Quorum]:
    with Quorum(tmp_path / "quorum", auto_declare=False) as made:
        yield made


@pytest.fixture
def controllers(api: ApiServer, quorum: Quorum, tmp_path: Path) -> Iterator[Callable[[Times], Controller]]:
    """Declares a lease in a new namespace."""
    with contextlib.ExitStack() as stack:

        def make(times: Times) -> Controller:
            namespace = f"gated-{next(_numbers)}"
            api.request("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
            stack.callback(api.request, "DELETE", f"/apis/apps/v1/namespaces/{namespace}/replicasets")
            made = Controller(api, namespace, quorum.endpoints, tmp_path / namespace)
            stack.callback(made.close)
            made.declare(times.granted)
            return made

        yield make


def start(controller: Controller, name: str, program: str, times: Times) -> Replica:
    """Start a replica that writes five times a second from its election to its exit."""
    replica, namespace = controller.replica(name), controller.namespace
    if program == RUNTIME:
        replica.run(
            [*command_of(RUNTIME), "--lease", controller.lease, *times.flags, "--write", namespace, "--linger=1h"]
        )
        return replica
    require(binary(MANAGER), f"no {MANAGER}")
    template = {"metadata": {"labels": {"app": "work"}}, "spec": {"containers": [{"name": "app", "image": "app:1"}]}}
    spec = {"replicas": 100_000, "selector": {"matchLabels": {"app": "work"}}, "template": template}
    work = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "work"}, "spec": spec}
    controller.api.apply(work, f"/apis/apps/v1/namespaces/{namespace}/replicasets")
    election = {
        "resource-namespace": namespace,
        "resource-name": "controller",
        "lease-duration": f"{times.lease}s",
        "renew-deadline": f"{times.renew}s",
        "retry-period": f"{times.retry}s",
    }
    command = [str(binary(MANAGER)), f"--kubeconfig={replica.endpoint.kubeconfig}", "--controllers=replicaset"]
    command += ["--secure-port=0", "--kube-api-qps=5", "--kube-api-burst=1"]
    replica.run([*command, *(f"--leader-elect-{key}={value}" for key, value in election.items())])
    return replica


def working(controller: Controller, name: str, program: str, times: Times) -> Replica:
    replica = start(controller, name, program, times)
    replica.until_it_writes()
    return replica


@both
@pytest.mark.parametrize("endpoint", ["runs", pytest.param("is frozen too", marks=pytest.mark.slow)])
def test_l25_frozen_leader_writes_nothing_beside_its_successor(
    controllers: Callable[[Times], Controller], program: str, endpoint: str
) -> None:
    controller = controllers(PAUSING)
    old = working(controller, "a", program, PAUSING)
    old.freeze()
    if endpoint == "is frozen too":
        old.endpoint.signal(signal.SIGSTOP)
    new = working(controller, "b", program, EAGER)
    old.program.signal(signal.SIGCONT)
    old.endpoint.signal(signal.SIGCONT)
    old.check_is_stopped_by_the_gate(new)


@both
def test_l25_leader_that_is_slow_to_exit_writes_nothing_after_its_release(
    controllers: Callable[[Times], Controller], program: str
) -> None:
    controller = controllers(UNAWARE)
    old = working(controller, "a", program, UNAWARE)
    if program == RUNTIME:
        old.program.signal(signal.SIGTERM)
    else:
        # kube-controller-manager cannot be made to linger, so the test releases for it.
        release = old.endpoint.body("")
        assert (
            old.endpoint.ask_securely("PUT", old.endpoint.path, release, Content_Type="application/json").status == 200
        )
    new = working(controller, "b", program, EAGER)
    old.check_is_stopped_by_the_gate(new, refused_before=old.refusals())


@both
@pytest.mark.slow
def test_l25_restarted_endpoint_opens_for_the_leader_and_stays_closed_for_a_deposed_one(
    controllers: Callable[[Times], Controller], program: str
) -> None:
    controller = controllers(DEFAULT)
    old = working(controller, "a", program, DEFAULT)
    term = old.endpoint.report()["term"]
    old.endpoint.until_saved()
    old.endpoint.kill()
    old.endpoint.start()
    old.until_it_writes()
    assert (old.refusals(), old.endpoint.report()["term"]) == (0, term)

    old.freeze()
    old.endpoint.kill()
    new = working(controller, "b", program, EAGER)
    old.endpoint.start()
    old.program.signal(signal.SIGCONT)
    old.check_is_stopped_by_the_gate(new)


@contextlib.contextmanager
def never_refused(controllers: Callable[[Times], Controller]) -> Iterator[None]:
    """Both programs lead with their default times, and still work in the same term after the block."""
    leaders = [working(controllers(DEFAULT), "a", program, DEFAULT) for program in (MANAGER, RUNTIME)]
    terms = [one.endpoint.report()["term"] for one in leaders]
    yield
    for one in leaders:
        one.until_it_writes(BACKOFF_MAX_S)
        assert one.refusals() == 0
        # Only the start may mention the gate. Any later line is about requests that it has cut.
        (announcement,) = (line for line in one.endpoint.output.splitlines() if "write gate" in line)
        assert announcement.endswith("the write gate is on")
        print(f"{len(one.stored())} writes were stored")
    assert [one.endpoint.report()["term"] for one in leaders] == terms


@pytest.mark.slow
@pytest.mark.timeout(HEALTHY_S + 400)
def test_l25_healthy_leader_is_never_refused_in_ten_minutes_with_a_killed_node(
    controllers: Callable[[Times], Controller], quorum: Quorum
) -> None:
    with never_refused(controllers):
        quorum.nodes[0].kill()  # the one that the endpoints use
        time.sleep(HEALTHY_S)


@pytest.mark.slow
def test_l25_healthy_leader_is_never_refused_in_an_outage_of_the_api_server(
    controllers: Callable[[Times], Controller], api: ApiServer
) -> None:
    with never_refused(controllers):
        api.kill_api()
        try:
            time.sleep(OUTAGE_S)
        finally:
            api.start_api()
