"""``leaderlease lease-endpoint`` as a process, with real nodes (L1 to L12, L14, L21)."""

import contextlib
import http.client
import itertools
import json
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from leaderlease import blocking
from leaderlease.wire.spec import Spec
from support.endpoints import LeaseEndpoints, code_of, declare
from support.hanging import HangingFile
from support.processes import Quorum
from support.refusals import names
from support.relay import Relay
from support.sidecars import ask
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until

LONG = Spec(600_000)
"""A lease that does not expire during a test, so that only a release can free it."""
NO_GRACE = ("--step-down-grace", "0s")
_numbers = itertools.count()


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    with Quorum(tmp_path_factory.mktemp("quorum"), auto_declare=False) as made:
        yield made


@pytest.fixture
def client(quorum: Quorum) -> Iterator[blocking.Client]:
    with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as made:
        yield made


@pytest.fixture
def endpoints(quorum: Quorum, tmp_path: Path) -> Iterator[LeaseEndpoints]:
    made = LeaseEndpoints(tmp_path, quorum.endpoints)
    yield made
    made.close()


@pytest.fixture
def lease(quorum: Quorum) -> str:
    name = f"test/lease-{next(_numbers)}"
    declare(quorum.endpoints, name, LONG)
    return name


def test_l1_one_of_two_pods_with_equal_identities_leads_until_it_releases(
    endpoints: LeaseEndpoints, client: blocking.Client, lease: str
) -> None:
    served = "kube-system/example.com"
    first = endpoints.start("pod-1", lease, "--step-down-grace", "500ms", serve_as=served)
    second = endpoints.start("pod-2", lease, serve_as=served)
    until("the Lease is vacant", lambda: second.holder() == "")
    assert client.get(lease) is None

    term = first.until_accepted("same", 15)
    assert client.get(lease).holder.name == "pod-1"
    assert first.holder() == "same"
    until("the standby sees the holder", lambda: second.holder() == "leaderlease/pod-1")
    second.until_answer((409, "HeldElsewhere"), "same", 15)

    began = time.monotonic()
    assert code_of(first.put("")) == (200, "")
    assert second.until_accepted("same", 15) == term + 1
    assert time.monotonic() - began >= 0.5


def test_l9_holder_reads_the_same_lease_until_it_writes_again(endpoints: LeaseEndpoints, lease: str) -> None:
    endpoint = endpoints.start("pod", lease)
    endpoint.until_accepted("a")
    before = datetime.now(UTC)
    first = endpoint.until_answer((200, ""), "a").json
    assert before <= datetime.fromisoformat(first["spec"]["renewTime"]) <= datetime.now(UTC)
    assert endpoint.get() == endpoint.get() == first

    second = endpoint.until_answer((200, ""), "a").json
    assert second["spec"]["renewTime"] > first["spec"]["renewTime"]
    assert second["spec"]["acquireTime"] == first["spec"]["acquireTime"]


def test_l6_restarted_program_with_a_new_identity_waits_for_the_duration(
    quorum: Quorum, endpoints: LeaseEndpoints, lease: str
) -> None:
    declare(quorum.endpoints, lease, Spec(3_000))
    endpoint = endpoints.start("pod", lease)
    began = time.monotonic()
    term = endpoint.until_accepted("old", 1)
    assert endpoint.until_accepted("new", 1) == term + 1
    assert time.monotonic() - began >= 3


def test_l7_request_to_step_down_is_logged_and_ignored(
    endpoints: LeaseEndpoints, client: blocking.Client, lease: str
) -> None:
    endpoint = endpoints.start("pod", lease, *NO_GRACE)
    term = endpoint.until_accepted("a")
    client.step_down(lease)
    until("the request is logged", lambda: "delete its pod" in endpoint.output)
    assert endpoint.until_accepted("a") == term


@pytest.mark.parametrize("number", first_in_ci([signal.SIGTERM, signal.SIGKILL]))
def test_l8_restarted_endpoint_continues_the_term_whatever_is_declared_by_then(
    quorum: Quorum, endpoints: LeaseEndpoints, client: blocking.Client, lease: str, number: int
) -> None:
    declare(quorum.endpoints, lease, Spec(600_000, replaces=lease))
    endpoint = endpoints.start("pod", lease, "--sealed", *NO_GRACE)
    term = endpoint.until_accepted("a", 60)
    endpoint.until_saved()
    endpoint.signal(number)
    assert endpoint.exit_code() == (0 if number == signal.SIGTERM else -number)
    declare(quorum.endpoints, lease, Spec(3_000, mode="Paused"))

    endpoint.start()
    until("the claimant is shown", lambda: endpoint.holder() == "a")
    assert code_of(endpoint.put("b", 60)) == (409, "OtherClaimant")
    assert endpoint.until_accepted("a", 60) == term
    assert client.get(lease).duration_ms == 600_000


def test_s20_endpoint_sends_no_release_while_its_next_process_could_resume_the_term(
    endpoints: LeaseEndpoints, client: blocking.Client, lease: str
) -> None:
    """The release could arrive late, and start the next holder beside the resumed one."""
    endpoint = endpoints.start("pod", lease, *NO_GRACE)
    term = endpoint.until_accepted("a")
    endpoint.until_saved()
    (record,) = endpoint.state.glob("*.nonce")
    with contextlib.closing(HangingFile(record.with_name(f".{record.name}.tmp"))) as file:
        endpoint.until_accepted("a", 3)
        file.until_hanging()
        assert code_of(endpoint.put("")) == (200, "")
        until("the endpoint has decided", lambda: "--state-dir" in endpoint.output or not client.verify(lease, term))
        endpoint.kill()
    assert client.verify(lease, term)
    assert endpoint.start().until_accepted("a") == term


def test_l8_closing_lease_is_neither_resumed_nor_released_by_the_next_process(
    endpoints: LeaseEndpoints, lease: str
) -> None:
    endpoint = endpoints.start("pod", lease, "--step-down-grace", "10m")
    endpoint.until_accepted("a")
    endpoint.until_saved()
    assert code_of(endpoint.put("")) == (200, "")
    until("the claim is erased", lambda: not list(endpoint.state.glob("*.nonce")))
    assert endpoint.stop() == 0
    endpoint.start().until_answer((409, "HeldElsewhere"), "a")


@pytest.mark.slow
def test_l8_release_on_exit_frees_the_lease(endpoints: LeaseEndpoints, client: blocking.Client, lease: str) -> None:
    endpoint = endpoints.start("pod", lease, "--release-on-exit", "--step-down-grace", "300ms")
    endpoint.until_accepted("a")
    assert endpoint.stop() == 0
    until("the lease is vacant", lambda: client.get(lease).state == "vacant")


def test_l8_signal_for_the_endpoint_alone_releases_nothing(endpoints: LeaseEndpoints, lease: str) -> None:
    """The program's connection is still open, so the program is running and believes that it leads."""
    endpoint = endpoints.start("pod", lease, "--release-on-exit", *NO_GRACE)
    term = endpoint.until_accepted("a")
    connection = http.client.HTTPConnection("127.0.0.1", endpoint.port, timeout=PATIENCE_S)

    def is_renewed() -> bool:
        connection.request("PUT", endpoint.path, endpoint.body("a"))
        return json.loads(connection.getresponse().read())["kind"] == "Lease"

    until("a write is accepted", is_renewed)
    endpoint.until_saved()
    assert endpoint.stop() == 0
    connection.close()
    assert endpoint.start().until_accepted("a") == term


def test_l8_program_that_reads_during_the_exit_keeps_the_lease_from_being_released(
    endpoints: LeaseEndpoints, client: blocking.Client, lease: str
) -> None:
    endpoint = endpoints.start("pod", lease, "--release-on-exit", "--step-down-grace", "10m")
    endpoint.until_accepted("a")
    endpoint.signal(signal.SIGTERM)
    until("the lease is closing", lambda: endpoint.report()["endpoint"]["phase"] == "closing")
    with contextlib.suppress(ConnectionError):
        endpoint.get()
    assert endpoint.exit_code() == 0
    assert client.get(lease).state == "held"


@pytest.mark.slow
def test_l8_signal_right_after_a_restart_releases_nothing(endpoints: LeaseEndpoints, lease: str) -> None:
    endpoint = endpoints.start("pod", lease, "--release-on-exit", *NO_GRACE)
    term = endpoint.until_accepted("a")
    endpoint.until_saved()
    endpoint.kill()
    assert endpoint.start().stop() == 0
    assert endpoint.start().until_accepted("a") == term


def test_second_signal_ends_the_grace_period_without_a_release(
    endpoints: LeaseEndpoints, client: blocking.Client, lease: str
) -> None:
    endpoint = endpoints.start("pod", lease, "--release-on-exit", "--step-down-grace", "10m")
    endpoint.until_accepted("a")
    endpoint.signal(signal.SIGTERM)
    until("the lease is closing", lambda: endpoint.report()["endpoint"]["phase"] == "closing")
    assert endpoint.stop() == 0
    assert client.get(lease).state == "held"


def test_l12_refusals_end_as_soon_as_the_declaration_is_repaired(quorum: Quorum, endpoints: LeaseEndpoints) -> None:
    lease = "test/repaired"
    endpoint = endpoints.start("pod", lease)
    for spec, wanted, what in [
        (None, (403, "NodeRefused"), "not declared"),
        (Spec(16_000, mode="Paused"), (403, "NodeRefused"), "Paused"),
        (Spec(16_000, identities=("other",)), (403, "NodeRefused"), "does not admit pod"),
        (Spec(None), (422, "PermanentLock"), "16s"),
        (Spec(15_000), (422, "DurationTooShort"), "16s"),
    ]:
        if spec is not None:
            declare(quorum.endpoints, lease, spec)
        names(endpoint.until_answer(wanted, "a", 15).json["message"], lease, what)
    declare(quorum.endpoints, lease, Spec(16_000))
    assert endpoint.until_accepted("a", 15) == 1


def test_l21_sealed_endpoint_claims_only_under_a_declaration_that_is_open_for_its_lease(
    quorum: Quorum, endpoints: LeaseEndpoints, lease: str
) -> None:
    endpoint = endpoints.start("pod", lease, "--sealed", serve_as="kube-system/ours")
    endpoint.until_answer((403, "NotOpen"), "a")
    declare(quorum.endpoints, lease, Spec(600_000, replaces="kube-system/other"))
    endpoint.until_answer((403, "OpenForOtherLease"), "a")
    declare(quorum.endpoints, lease, Spec(600_000, replaces="kube-system/ours"))
    assert endpoint.until_accepted("a") == 1


@pytest.mark.slow
def test_l11_endpoint_without_a_majority_is_ready_and_answers_with_the_reason(tmp_path: Path) -> None:
    with Quorum(tmp_path / "quorum", 1) as quorum:
        endpoints = LeaseEndpoints(tmp_path, quorum.endpoints)
        try:
            leader = endpoints.start("leader", "test/automatic")
            term = leader.until_accepted("a", 2)
            with blocking.connect(quorum.endpoints, timeout=PATIENCE_S) as client:
                assert client.get("test/automatic").duration_ms == 3_000
            quorum.nodes[0].kill()
            assert code_of(leader.put("a", 2)) == (409, "NoMajority")

            late = endpoints.start("late", "test/automatic")
            assert ask(late.pod_port, "GET", "/readyz").status == 200
            assert late.holder() == "leaderlease/unknown"
            until("the reason is given", lambda: "could not connect" in late.put("b").json["message"])
            until("the lease is lost", lambda: leader.holder() == "leaderlease/unknown")
            late.kill()

            quorum.launch(quorum.nodes[0])
            assert leader.until_accepted("a", 2) > term
        finally:
            endpoints.close()


@pytest.mark.slow
def test_endpoint_reports_nodes_that_answer_too_late_for_a_read(quorum: Quorum, tmp_path: Path, lease: str) -> None:
    """The program then sees a holder and never writes, so no refusal would explain why nobody leads."""
    with Relay(quorum.endpoints) as relay, contextlib.closing(LeaseEndpoints(tmp_path, relay.endpoints)) as endpoints:
        endpoint = endpoints.start("pod", lease)
        until("the lease is shown as free", lambda: endpoint.holder() == "")
        relay.delay_s = 0.5
        until("the holder is unknown", lambda: endpoint.holder() == "leaderlease/unknown")
        until("the reason is given", lambda: endpoint.holder() and "450ms" in endpoint.report()["reason"])
        until("the reason is logged", lambda: "no majority confirms the leader" in endpoint.output)
        relay.delay_s = 0.0
        until("the reason is withdrawn", lambda: endpoint.holder() == "" == endpoint.report()["reason"])


def test_copy_of_a_pod_without_the_label_never_claims(
    endpoints: LeaseEndpoints, client: blocking.Client, lease: str
) -> None:
    endpoint = endpoints.make("copy", lease)
    endpoint.variables["LEADERLEASE_POD_LABEL"] = ""
    assert endpoint.start().holder() == "leaderlease/unknown"
    names(endpoint.until_answer((403, "NodeRefused"), "a").json["message"], "leaderlease.dev/inject")
    assert client.get(lease) is None


def test_kubeconfig_names_the_endpoint_and_no_credentials(endpoints: LeaseEndpoints, lease: str) -> None:
    endpoint = endpoints.start("pod", lease, serve_as="kube-system/controller")
    written = json.loads(endpoint.kubeconfig.read_text())
    assert written["clusters"][0]["cluster"] == {"server": f"http://127.0.0.1:{endpoint.port}"}
    assert written["users"][0]["user"] == {}
    assert written["contexts"][0]["context"]["namespace"] == "kube-system"
    assert endpoint.kubeconfig.stat().st_mode & 0o777 == 0o644


def run(*options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "leaderlease", "lease-endpoint", *options]
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)


@pytest.mark.parametrize(
    ("options", "what"),
    first_in_ci(
        [
            (("--lease", "a/b", "--listen", "0.0.0.0:4042"), ("--listen", "0.0.0.0:4042", "loopback")),
            (("--lease", "a/b", "--listen", ":4042"), ("--listen", "loopback")),
            (("--lease", "a/b", "--serve-as", "controller"), ("--serve-as", "'controller'", "NAMESPACE/NAME")),
            (("--lease", "a/b", "--lease", "a/c"), ("--lease", "exactly one")),
            ((), ("--lease", "exactly one")),
            (("--lease", "a/b/c"), ("--lease", "'a/b/c'")),
            (("--lease", "a/b", "--gate-writes", "all"), ("--gate-writes", "--pass-through")),
            (("--lease", "a/b", "--gate-writes", ""), ("--gate-writes", "''", "'all'")),
            (("--lease", "a/b", "--gate-writes", "except secrets"), ("--gate-writes", "'secrets'", "/api/v1")),
        ]
    ),
)
def test_l14_invalid_option_exits_with_2(options: tuple[str, ...], what: tuple[str, ...]) -> None:
    ran = run(*options)
    assert ran.returncode == 2
    names(ran.stderr, *what)


def test_kubeconfig_of_another_program_is_not_overwritten(quorum: Quorum, tmp_path: Path) -> None:
    path = tmp_path / "config"
    path.write_text("current-context: production\n")
    ran = run("--lease", "a/b", "--endpoints", quorum.endpoints[0], "--write-kubeconfig", str(path))
    assert (ran.returncode, path.read_text()) == (2, "current-context: production\n")
    names(ran.stderr, "--write-kubeconfig", str(path))


@pytest.mark.slow
def test_endpoint_whose_port_is_taken_writes_no_kubeconfig(
    endpoints: LeaseEndpoints, lease: str, tmp_path: Path
) -> None:
    """The file would point its program at the endpoint of another replica."""
    address = f"127.0.0.1:{endpoints.start('first', lease).port}"
    path = tmp_path / "second.kubeconfig"
    ran = run(
        "--lease", lease, "--endpoints", endpoints.endpoints, "--listen", address, "--write-kubeconfig", str(path)
    )
    assert (ran.returncode, path.exists()) == (2, False)
    names(ran.stderr, "--listen", address)


@pytest.mark.slow
def test_ordinary_sidecar_loads_no_module_of_the_endpoint() -> None:
    code = "import sys, leaderlease.cli.sidecar, leaderlease.sidecar.agent; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert [name for name in loaded if name.startswith("leaderlease.endpoint")] == []
