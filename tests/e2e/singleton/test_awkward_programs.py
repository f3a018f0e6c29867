"""Singletons that change their user, start slowly, bring an OpenSSL configuration, hang, or are broken."""

import json
import os
import signal

import pytest

from e2e.harness import kube, stock
from e2e.harness.singletons import CONTAINERS, POLL_S, REPLICAS, Singletons, at_a_node, variables, with_marker
from e2e.harness.work import Json
from leaderlease.controller.leases.handover import HUNG_S, START_TOGETHER_MAX_S
from leaderlease.conventions import singleton
from support.singletons import FIPS

pytestmark = pytest.mark.slow

WARM_UP_S = START_TOGETHER_MAX_S + 3 * HUNG_S
"""Longer than the operator waits for any other unready holder, and than the liveness probe allows."""
MIN_READY_S = 25
"""Above the time in which a program gets the lease, and its readiness probe fails three times."""
STALLED_S = 3 * MIN_READY_S
"""How long a rollout is watched. Its progress deadline does not serve, because each restart counts as progress."""


def exit_codes(singletons: Singletons, name: str) -> list[int]:
    statuses = (one for pod in singletons.pods(name) for one in pod["status"]["containerStatuses"])
    states = (one[when] for one in statuses for when in ("state", "lastState"))
    return [state["terminated"]["exitCode"] for state in states if "terminated" in state]


def test_program_that_changed_its_user_ends_before_the_next_begins(singletons: Singletons) -> None:
    singletons.kubectl(
        "label", "namespace", singletons.space, "pod-security.kubernetes.io/enforce=baseline", "--overwrite"
    )
    security = {"runAsUser": 0, "capabilities": {"drop": ["ALL"], "add": ["SETUID"]}}
    first = singletons.start("ledger", env=variables(UID="65534"), securityContext=security)

    # The lease then expires, whether or not its holder has stopped.
    lease = f"{singletons.space}/ledger"
    at_a_node("release", lease, "--nonce", json.loads(at_a_node("get", lease, "-o", "json"))["holder"]["nonce"])
    singletons.successors([first])
    assert set(kube.until("the container has ended", lambda: exit_codes(singletons, "ledger"), poll_s=POLL_S)) == {70}
    assert "stops" not in first.said


def test_program_that_starts_slowly_is_not_stopped(singletons: Singletons) -> None:
    """The second start is in a pod that was ready as a standby, and whose container is no longer new."""
    first = singletons.start("ledger", env=variables(WARM_UP=f"{WARM_UP_S:g}s"))
    singletons.transfer(first)
    (second,) = singletons.successors([first])
    assert singletons.settled("ledger") == [second]
    assert singletons.runs.of("ledger") == [first, second]
    assert second.ready_ms - second.since_ms > START_TOGETHER_MAX_S * 1000
    assert singletons.restarts("ledger") == 0


def test_openssl_configuration_that_demands_fips_reaches_only_the_program(singletons: Singletons) -> None:
    """The file is in the places of Debian and Red Hat, and a variable names it."""
    folders = ("/etc/ssl", "/usr/lib/ssl", "/etc/pki/tls")
    template = singletons.template(
        "ledger",
        env=variables(OPENSSL_CONF="/etc/ssl/openssl.cnf"),
        volumeMounts=[{"name": "fips", "mountPath": folder} for folder in folders],
    )
    template["spec"]["volumes"] = [{"name": "fips", "configMap": {"name": "fips"}}]
    fips = singletons.body("v1", "ConfigMap", "fips", data={"openssl.cnf": FIPS})
    kube.apply(fips, singletons.lease("ledger"), singletons.workload("ledger", template))
    (run,) = singletons.settled("ledger")
    settings = [text for text in list(run.said) if text.startswith(("has OPENSSL", "has LC_", "has PYTHON", "has LD_"))]
    assert settings == ["has OPENSSL_CONF=/etc/ssl/openssl.cnf"]
    assert singletons.restarts("ledger") == 0


def test_hung_program_keeps_the_lease_until_the_kubelet_has_killed_it(singletons: Singletons) -> None:
    liveness = {**CONTAINERS["ledger"]["livenessProbe"], "periodSeconds": 5, "terminationGracePeriodSeconds": 5}
    first = singletons.start("ledger", livenessProbe=liveness)
    os.kill(first.pid, signal.SIGUSR1)
    (second,) = singletons.successors([first])
    assert singletons.settled("ledger") == [second]
    assert exit_codes(singletons, "ledger") == [128 + signal.SIGKILL]
    assert [event["involvedObject"]["name"] for event in singletons.events("Killing")] == [first.pod]


def test_program_under_a_shell_saves_its_data_at_a_handover(singletons: Singletons) -> None:
    script = 'cd /data && redis-server --port "$PORT" --save "3600 1" --rdb-key-save-delay 1000000; echo ended'
    mounts = [{"name": "data", "mountPath": "/data"}]
    template = singletons.template("redis", command=["sh", "-c", script], args=[], volumeMounts=mounts)
    template["spec"]["volumes"] = [{"name": "data", "emptyDir": {}}]
    kube.apply(singletons.lease("redis"), singletons.workload("redis", template))
    (first,) = singletons.settled("redis")
    singletons.kubectl("exec", first.pod, "-c", "app", "--", "sh", "-c", 'redis-cli -p "$PORT" set order 42')
    singletons.transfer(first)
    singletons.successors([first])
    assert kube.until("it has saved", lambda: "DB saved on disk" in first.said)


def test_file_of_an_earlier_term_is_gone_with_the_option_once(singletons: Singletons) -> None:
    script = '[ -e /data/pid ] && exit 73; : > /data/pid; exec redis-server --port "$PORT" --save ""'
    env = variables(PORT="6380", LEADERLEASE_ONCE="true")
    writable = {**stock.RESTRICTED, "runAsUser": stock.USER, "readOnlyRootFilesystem": False}
    first = singletons.start("redis", command=["sh", "-c", script], args=[], env=env, securityContext=writable)
    singletons.transfer(first)
    (second,) = singletons.successors([first])
    kube.until("the container has restarted", lambda: singletons.restarts("redis"), poll_s=POLL_S)
    assert singletons.settled("redis") == [second]
    singletons.transfer(second)
    assert singletons.successors([second])[0].uid == first.uid
    assert 73 not in exit_codes(singletons, "redis")


@pytest.mark.parametrize("hook", [None, {"sleep": {"seconds": 1}}], ids=["no-hook", "sleep"])
def test_standby_ends_at_a_signal_that_follows_its_hook(singletons: Singletons, hook: object) -> None:
    """No sample has a STOPSIGNAL, so the test does what the kubelet would."""
    first = singletons.start("ledger", lifecycle={"preStop": hook})
    (standby,) = (pod for pod in singletons.pods("ledger") if pod["metadata"]["name"] != first.pod)
    words = standby["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
    run = ("exec", standby["metadata"]["name"], "-n", singletons.space, "-c", "app", "--")
    kube.kubectl(*run, *words)
    python = singleton.command(singleton.PROBE)[:-1]
    # The end of the container can kill the sender, too.
    kube.kubectl(*run, *python, "-c", f"import os; os.kill(1, {signal.SIGWINCH:d})", is_checked=False)
    codes = kube.until("the container has ended", lambda: exit_codes(singletons, "ledger"), poll_s=POLL_S)
    assert set(codes) == {128 + signal.SIGWINCH}
    assert singletons.settled("ledger") == [first]


@pytest.mark.parametrize(
    "action", [{"httpGet": {"path": "/missing", "port": "http"}}, {"grpc": {"port": 8080}}], ids=["http", "grpc"]
)
def test_program_whose_startup_probe_never_passes_is_restarted(singletons: Singletons, action: Json) -> None:
    """Its other probes pass, and its port is open, but it does not speak gRPC."""
    startup = {**action, "periodSeconds": 2, "failureThreshold": 2}
    liveness = {**CONTAINERS["ledger"]["livenessProbe"], "periodSeconds": 2}
    template = singletons.template("ledger", startupProbe=startup, livenessProbe=liveness)
    kube.apply(singletons.lease("ledger"), singletons.workload("ledger", template, replicas=1))
    kube.until("a restart", lambda: singletons.events("Killing"), kube.SETTLE_TIMEOUT_S, POLL_S)
    failures = [event["message"] for event in singletons.events("Unhealthy")]
    for kind in ("Readiness", "Liveness"):
        assert any(text.startswith(kind) and "port 8080" in text for text in failures), failures


@pytest.mark.parametrize("defect", ["BROKEN=1", "WARM_UP=1h"], ids=["exits", "never-listens"])
def test_broken_release_with_only_the_marker_is_stopped_by_min_ready_seconds(
    singletons: Singletons, defect: str
) -> None:
    kube.apply(
        singletons.lease("ledger", preference={"policy": "NewestReplicaSet"}),
        singletons.workload("ledger", with_marker(singletons.template("ledger")), minReadySeconds=MIN_READY_S),
    )
    singletons.kubectl("rollout", "status", "deployment/ledger", "--timeout=120s")
    good = {pod["metadata"]["uid"] for pod in singletons.pods("ledger")}
    assert len(good) == REPLICAS

    singletons.kubectl("set", "env", "deployment/ledger", defect)
    kube.until("it runs", lambda: any(f"has {defect}" in run.said for run in singletons.runs.of("ledger")))
    status = ("rollout", "status", "deployment/ledger", "-n", singletons.space, f"--timeout={STALLED_S}s")
    assert "timed out" in kube.kubectl(*status, is_checked=False)
    assert good < {pod["metadata"]["uid"] for pod in singletons.pods("ledger")}

    singletons.kubectl("rollout", "undo", "deployment/ledger")
    assert singletons.settled("ledger")[0].uid in good
