"""kube-scheduler and a kopf operator do the same through the Lease endpoint as directly, in an outage (L17, L18)."""

import contextlib
import os
import shutil
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from leaderlease.client.blocking.client import Client
from support.apiserver import ApiServer, binary
from support.balancer import Balancer
from support.endpoints import LeaseEndpoints
from support.kubeconfig import kubeconfig
from support.prerequisites import require
from support.processes import Quorum
from support.program import Program
from support.waiting import until

pytestmark = pytest.mark.timeout(400)

BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
LONG_S = 75
"""Longer than the lease, than kopf's retries of a request, and than client-go's timeouts."""
BACKOFF_MAX_S = 120
HANDLERS = """
import kopf

@kopf.on.login()
def login(**arguments):
    return kopf.login_with_kubeconfig(**arguments)

@kopf.on.event("pods")
def seen(name, **_):
    print("seen", name, flush=True)
"""


class Side:
    """A scheduler and an operator that reach the API server at ``port``, with a service account of their own."""

    def __init__(self, api: ApiServer, namespace: str, folder: Path, *, port: int, ca: Path) -> None:
        folder.mkdir()
        self._api, self._namespace, self._folder, self._name = api, namespace, folder, folder.name
        accounts = f"/api/v1/namespaces/{namespace}/serviceaccounts"
        api.request("POST", accounts, {"metadata": {"name": self._name}})
        binding = {
            "metadata": {"name": f"{namespace}-{self._name}"},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "name": self._name, "namespace": namespace}],
        }
        api.request("POST", BINDINGS, binding)
        token = api.request("POST", f"{accounts}/{self._name}/token", {"spec": {}})["status"]["token"]
        cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": str(ca)}
        self._kubeconfig = kubeconfig(folder / "kubeconfig", cluster, {"token": token})
        self.scheduler, self.operator = (Program(name, folder / f"{name}.log") for name in ("scheduler", "operator"))

    def start(self, *, elects: bool) -> None:
        folder = self._folder
        (folder / "handlers.py").write_text(HANDLERS)
        (folder / "scheduler.yaml").write_text(f"""
            apiVersion: kubescheduler.config.k8s.io/v1
            kind: KubeSchedulerConfiguration
            clientConnection: {{kubeconfig: "{self._kubeconfig}"}}
            leaderElection: {{leaderElect: {elects}, resourceNamespace: {self._namespace}, resourceName: scheduler}}
            profiles: [{{schedulerName: {self._namespace}-{self._name}}}]
        """)
        environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "KUBECONFIG": self._kubeconfig}
        scheduler = [str(binary("kube-scheduler")), "--config=scheduler.yaml", "--secure-port=0"]
        self.scheduler.launch(scheduler, environment, folder)
        kopf = [sys.executable, "-m", "kopf", "run", "--standalone", "--namespace", self._namespace, "handlers.py"]
        self.operator.launch(kopf, environment, folder)

    def close(self) -> None:
        for program in (self.scheduler, self.operator):
            program.kill()
            print(f"--- {program.log}\n{program.tail()}")  # shown if the test fails

    def check_works(self, when: str) -> None:
        """Create a pod that fits no node, and wait until both programs have handled it."""
        pods, name = f"/api/v1/namespaces/{self._namespace}/pods", f"{self._name}-{when}"
        spec = {
            "schedulerName": f"{self._namespace}-{self._name}",
            "nodeSelector": {"example.com/exists": "false"},
            "containers": [{"name": "app", "image": "app:1"}],
        }
        self._api.request("POST", pods, {"metadata": {"name": name}, "spec": spec})

        def is_handled() -> bool:
            assert (self.scheduler.is_running, self.operator.is_running) == (True, True), name
            return f"seen {name}" in self.operator.output and "conditions" in self._api.get(f"{pods}/{name}")["status"]

        until(f"{name} is handled", is_handled, BACKOFF_MAX_S, poll_s=0.2)

    def listed(self, since: int) -> set[str]:
        """Return the kinds that the scheduler has listed after that position of the audit log."""
        return {
            one["objectRef"]["resource"]
            for one in self._api.audit(since)
            if one["user"].get("username") == f"system:serviceaccount:{self._namespace}:{self._name}"
            and one["userAgent"].startswith("kube-scheduler")
            and one["verb"] == "list"
        }


@pytest.fixture
def balancer(api: ApiServer) -> Iterator[Balancer]:
    with contextlib.closing(Balancer(int(api.url.rpartition(":")[2]))) as made:
        yield made


@pytest.fixture
def sides(
    *, api: ApiServer, namespace: str, quorum: Quorum, client: Client, balancer: Balancer, tmp_path: Path
) -> Iterator[tuple[Side, Side]]:
    """The direct side, and the one with an endpoint. The direct scheduler does not elect: an outage would end it."""
    require(binary("kube-scheduler"), "no kube-scheduler")
    client.declare(f"{namespace}/scheduler", duration="16s")
    account, shared = tmp_path / "account", tmp_path / "shared"
    account.mkdir()
    shutil.copy(api.home / "ca.crt", account)
    with contextlib.closing(LeaseEndpoints(tmp_path, quorum.endpoints)) as endpoints:
        endpoint = endpoints.make("one", f"{namespace}/scheduler", "--pass-through", str(shared))
        endpoint.variables = {
            "LEADERLEASE_SERVICE_ACCOUNT_DIR": str(account),
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(balancer.port),
        }
        direct = Side(api, namespace, tmp_path / "direct", port=balancer.port, ca=account / "ca.crt")
        passed = Side(api, namespace, tmp_path / "passed", port=endpoint.start().port, ca=shared / "ca.crt")
        with contextlib.closing(direct), contextlib.closing(passed):
            direct.start(elects=False)
            passed.start(elects=True)
            # client-go lists again after a short watch without events. The second pod arrives as an event.
            for when in ("listed", "watched"):
                direct.check_works(when)
                passed.check_works(when)
            yield direct, passed


@contextlib.contextmanager
def outage(fault: str, api: ApiServer, balancer: Balancer) -> Iterator[None]:
    with contextlib.ExitStack() as repairs:
        if fault.startswith("hangs"):
            api.processes["kube-apiserver"].signal(signal.SIGSTOP)
            repairs.callback(api.processes["kube-apiserver"].signal, signal.SIGCONT)
        else:
            balancer.close()
            repairs.callback(balancer.open)
        if fault == "hangs in handshakes":
            balancer.close()
            balancer.open()
        if fault == "restarts":
            api.kill_api()
            repairs.callback(api.start_api)
        yield


@pytest.mark.parametrize(
    ("fault", "seconds"),
    [
        ("refuses", 3),
        *(
            pytest.param(fault, LONG_S, marks=pytest.mark.slow)
            for fault in ("refuses", "hangs", "hangs in handshakes", "restarts")
        ),
    ],
)
def test_l17_programs_pass_an_outage_as_they_do_directly_and_the_leader_keeps_its_term(
    *,
    api: ApiServer,
    namespace: str,
    client: Client,
    balancer: Balancer,
    sides: tuple[Side, Side],
    fault: str,
    seconds: int,
) -> None:
    direct, passed = sides
    before, since = client.get(f"{namespace}/scheduler"), api.audit_end()
    with outage(fault, api, balancer):
        time.sleep(seconds)
    direct.check_works("after")
    passed.check_works("after")

    # Each watch has its own backoff, and only that of pods has certainly resumed on both sides.
    assert "pods" not in passed.listed(since) - direct.listed(since)
    assert "APIServerError" not in passed.operator.output or fault != "refuses"
    after = client.get(f"{namespace}/scheduler")
    assert before is not None
    assert after is not None
    assert after.holder is not None
    assert after.term == before.term
