"""Tests of how a sidecar tracks its application's lifecycle, with real sidecars, nodes and applications."""

import fcntl
import json
import resource
import signal
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import leaderlease.blocking
from leaderlease.conventions.sidecar import FILE_INIT_CONTAINERS, FILE_TERMINATING
from leaderlease.sidecar.liveness import is_listening
from support import messages as said
from support.application import Application
from support.durations import SHORT_LEASE
from support.prerequisites import require
from support.processes import Quorum
from support.sidecars import Sidecar, Sidecars
from support.tables import first_in_ci
from support.vanishing import contents, open_files
from support.waiting import until

LONG = ("--duration", "10m")
"""Options for a lease that is too long to expire during a test."""


@pytest.fixture
def applications() -> Iterator[Callable[..., Application]]:
    made: list[Application] = []
    yield lambda *host: made.append(Application(*host)) or made[-1]
    for one in made:
        one.close()


def _pair(sidecars: Sidecars, lease: str, *options: str, shared: tuple[str, ...] = LONG) -> tuple[Sidecar, Sidecar]:
    """Start and return two sidecars, a leader configured with ``options`` and a standby."""
    first = sidecars.start("pod-a", lease, *shared, *options)
    first.until_saved(first.until_leader()["term"])
    second = sidecars.start("pod-b", lease, *shared)
    until("the standby knows the leader", lambda: second.document()["leader"] == "pod-a")
    return first, second


def _has_recorded(sidecar: Sidecar, sign: str, value: bool = True) -> None:
    def read() -> bool:
        return any(json.loads(record)[sign] is value for record in contents(sidecar.state.glob("*.nonce")).values())

    until(f"the record has {sign}", read)


def _deadline_s(sidecar: Sidecar) -> float:
    """Return the application's deadline on the monotonic clock."""
    asked = time.monotonic()
    return asked + sidecar.document()["remaining_ms"] / 1000


def _holder(nodes: Quorum, lease: str) -> str:
    with leaderlease.blocking.connect(nodes.endpoints) as client:
        holder = client.get(f"test/{lease}").holder
    return "" if holder is None else holder.name


# --- deadlines ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "options",
    [pytest.param(("--duration", SHORT_LEASE), marks=pytest.mark.slow), (*LONG, "--max-remaining", "2s")],
    ids=["all", "limited"],
)
def test_next_holder_starts_only_after_the_deadline_of_the_previous_holder(
    sidecars: Sidecars, options: tuple[str, ...]
) -> None:
    lease = f"deadline-{len(options)}"
    first, second = _pair(sidecars, lease, "--step-down-grace", "0", shared=options)
    deadline_s = _deadline_s(first)
    assert first.ask("POST", f"/v1/leases/{lease}/step-down").status == 202
    second.until_leader()
    assert time.monotonic() >= deadline_s


@pytest.mark.slow
def test_capped_deadline_in_the_leader_file_keeps_advancing_between_renewals(sidecars: Sidecars) -> None:
    sidecar = sidecars.start("pod-a", "moving", *LONG, "--max-remaining", "1s")
    assert sidecar.until_leader()["remaining_ms"] == 1_000
    first_ms = sidecar.until_file(is_leader=True)["valid_until_boottime_ms"]
    assert first_ms <= time.clock_gettime(time.CLOCK_BOOTTIME) * 1000 + 1_000
    until("it has moved", lambda: json.loads(sidecar.file.read_text())["valid_until_boottime_ms"] > first_ms + 1_000)


@pytest.mark.slow
def test_restarted_sidecar_waits_for_application_to_release_permanent_lock(sidecars: Sidecars, nodes: Quorum) -> None:
    first, second = _pair(sidecars, "awaited", "--step-down-grace", "0", shared=("--duration", "never"))
    first.ask("POST", "/v1/leases/awaited/step-down")
    first.kill()
    first.start().until_state("stepping_down")
    assert _holder(nodes, "awaited") == "pod-a"
    assert first.release("awaited").status == 200
    until("a new term begins", lambda: second.document()["term"] == 2)


@pytest.mark.parametrize("duration", first_in_ci(["10m", "never"]))
def test_unwritable_leader_file_is_removed_before_lease_is_released(sidecars: Sidecars, duration: str) -> None:
    first, second = _pair(sidecars, f"full-{duration}", shared=("--duration", duration))
    resource.prlimit(first.process.pid, resource.RLIMIT_FSIZE, (0, 0))
    assert first.release(f"full-{duration}").status == 200
    assert not first.file.exists()
    second.until_leader()


@pytest.mark.slow
def test_terminating_pod_keeps_lease_until_application_exits_if_draining_is_enabled(
    sidecars: Sidecars, nodes: Quorum, applications: Callable[..., Application]
) -> None:
    application = applications().start()
    options = ("--drain", f"tcp://127.0.0.1:{application.port}", "--max-remaining", "0.5", "--step-down-grace", "2")
    first, second = _pair(sidecars, "terminating", *options)
    (first.state / FILE_TERMINATING).touch()
    first.ask("POST", "/v1/leases/terminating/step-down")
    over_s = time.monotonic() + 3
    until("the grace period is over", lambda: time.monotonic() > over_s or second.is_leader())
    assert _holder(nodes, "terminating") == "pod-a"
    first.process.send_signal(signal.SIGTERM)
    application.kill()
    second.until_leader()


# --- shutdown ----------------------------------------------------------------------------------------------------


def _stop_as_kubelet(sidecar: Sidecar) -> None:
    (sidecar.state / FILE_TERMINATING).touch()
    sidecar.signal(signal.SIGTERM)


def test_h23_sigterm_ends_leadership_but_keeps_the_lease_until_the_published_deadline(sidecars: Sidecars) -> None:
    """Without the ``preStop`` hook, outliving the signal by some seconds shows nothing."""
    first, second = _pair(sidecars, "sigterm", "--max-remaining", "4", "--pod-uid", "uid")
    deadline_s = _deadline_s(first)
    first.signal(signal.SIGTERM)
    assert not first.until_state("stepping_down")["is_leader"]
    second.until_leader()
    assert time.monotonic() >= deadline_s
    assert first.exit_code() == 0


@pytest.mark.slow
@pytest.mark.parametrize("duration", ["10m", "never"])
def test_h23_native_sidecar_releases_when_it_has_outlived_the_last_seconds_of_the_kubelet(
    sidecars: Sidecars, duration: str
) -> None:
    first, second = _pair(sidecars, f"last-{duration}", shared=("--duration", duration))
    killed_s = time.monotonic() + 2
    _stop_as_kubelet(first)
    second.until_leader()
    assert time.monotonic() > killed_s
    assert first.exit_code() == 0


@pytest.mark.parametrize("has_started", first_in_ci([False, True]))
def test_h23_pod_with_init_containers_releases_early_only_if_its_application_had_started(
    sidecars: Sidecars, applications: Callable[..., Application], has_started: bool
) -> None:
    application = applications()
    first, _ = _pair(sidecars, f"init-{has_started:d}", "--app-port", str(application.port))
    if has_started:
        application.start()
        _has_recorded(first, "is_listening")
        application.kill()
    (first.state / FILE_INIT_CONTAINERS).touch()
    _stop_as_kubelet(first)
    assert first.exit_code() == 0
    assert (said.LEFT_TO_EXPIRE not in first.output) is has_started


def test_h23_port_that_is_open_at_sigterm_shows_that_the_application_still_works(
    sidecars: Sidecars, nodes: Quorum, applications: Callable[..., Application]
) -> None:
    """The application then closes its port, which is no proof. The deadline is too far away to wait for."""
    application = applications().start()
    first, _ = _pair(sidecars, "alone", "--app-port", str(application.port))
    _stop_as_kubelet(first)
    until("the signal has arrived", lambda: said.CAMPAIGNS_END in first.output)
    application.kill()
    assert (first.exit_code(), _holder(nodes, "alone")) == (0, "pod-a")
    assert said.LEFT_TO_EXPIRE in first.output


@pytest.mark.slow
@pytest.mark.parametrize("duration", ["10m", "never"])
def test_release_after_sigterm_is_answered_before_the_sidecar_exits(sidecars: Sidecars, duration: str) -> None:
    lease = f"answered-{duration}"
    first, second = _pair(sidecars, lease, "--step-down-grace", "60", shared=("--duration", duration))
    first.signal(signal.SIGTERM)
    first.until_state("stepping_down")
    assert first.release(lease).status == 200
    second.until_leader()
    assert first.exit_code() == 0


@pytest.mark.slow
def test_permanent_lock_is_released_at_sigterm_if_the_lock_file_was_freed_before(
    sidecars: Sidecars, tmp_path: Path
) -> None:
    path = tmp_path / "app.lock"
    first, second = _pair(sidecars, "freed", "--lock-file", str(path), shared=("--duration", "never"))
    with path.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)
        _has_recorded(first, "is_locked")
    _has_recorded(first, "is_locked", False)
    assert first.stop() == 0
    second.until_leader()


# --- the port ----------------------------------------------------------------------------------------------------


def test_only_listening_socket_counts_as_open_port(applications: Callable[..., Application]) -> None:
    application = applications()
    assert not is_listening(application.port)
    application.start()
    with socket.create_connection(("127.0.0.1", application.port)):
        assert is_listening(application.port)
        application.kill()
        assert not is_listening(application.port)


def test_ipv6_listener_counts_as_open_port(applications: Callable[..., Application]) -> None:
    require(Path("/proc/net/if_inet6").exists(), "no IPv6")
    assert is_listening(applications("::").start().port)


@pytest.mark.slow
def test_sidecar_hands_over_the_lease_after_the_application_closes_its_port(
    sidecars: Sidecars, nodes: Quorum, applications: Callable[..., Application]
) -> None:
    application = applications().start()
    first, second = _pair(
        sidecars, "port", "--app-port", str(application.port), "--max-remaining", "1", "--step-down-grace", "0"
    )
    deadline_s = _deadline_s(first)
    application.close_port()
    second.until_leader()
    assert time.monotonic() >= deadline_s
    with leaderlease.blocking.connect(nodes.endpoints) as client:
        until("it ranks as unready", lambda: client.get("test/port").unready == ("pod-a",))
        application.kill()
        application.start()
        until("it ranks as ready", lambda: (info := client.get("test/port")).candidates and not info.unready)


# --- the lock file -----------------------------------------------------------------------------------------------


def test_lease_is_released_when_last_process_holding_lock_file_dies(
    sidecars: Sidecars, applications: Callable[..., Application], tmp_path: Path
) -> None:
    lock = tmp_path / "app.lock"
    first, second = _pair(sidecars, "lock", "--lock-file", str(lock))
    main, worker = applications().start(lock), applications().start(lock)
    _has_recorded(first, "is_locked")
    main.kill()
    assert first.is_leader()
    worker.kill()
    second.until_leader()
    assert not json.loads(first.file.read_text())["is_leader"]


@pytest.mark.slow
def test_restarted_sidecar_detects_that_application_crashed_while_sidecar_was_down(
    sidecars: Sidecars, applications: Callable[..., Application], tmp_path: Path
) -> None:
    lock = tmp_path / "app.lock"
    first, second = _pair(sidecars, "both", "--lock-file", str(lock))
    application = applications().start(lock)
    _has_recorded(first, "is_locked")
    first.kill()
    application.kill()
    first.start()
    second.until_leader()


def test_permanent_lock_is_not_released_when_application_crashes(
    sidecars: Sidecars, applications: Callable[..., Application], tmp_path: Path
) -> None:
    lock, application = tmp_path / "app.lock", applications()
    first, _ = _pair(
        sidecars, "kept", "--lock-file", str(lock), "--app-port", str(application.port), shared=("--duration", "never")
    )
    application.start(lock)
    _has_recorded(first, "is_locked")
    _has_recorded(first, "is_listening")
    application.kill()
    _has_recorded(first, "is_locked", False)
    _has_recorded(first, "is_listening", False)
    assert first.document()["token"] == 1


@pytest.mark.slow
def test_next_holder_waits_for_lock_delay_after_application_crash(
    sidecars: Sidecars, nodes: Quorum, applications: Callable[..., Application], tmp_path: Path
) -> None:
    with leaderlease.blocking.connect(nodes.endpoints) as client:
        client.declare("test/delayed", duration=SHORT_LEASE, lock_delay="2s")
    lock = tmp_path / "app.lock"
    first, second = _pair(sidecars, "delayed", "--lock-file", str(lock), shared=())
    application = applications().start(lock)
    _has_recorded(first, "is_locked")
    deadline_s = _deadline_s(first)
    application.kill()
    until("another term begins", lambda: second.document()["term"] == 2)
    assert time.monotonic() >= deadline_s + 2


def test_sidecar_keeps_the_lease_when_the_application_replaces_its_lock_file(
    sidecars: Sidecars, applications: Callable[..., Application], tmp_path: Path
) -> None:
    lock = tmp_path / "app.lock"
    first, second = _pair(sidecars, "replaced", "--lock-file", str(lock))
    old = applications().start(lock)
    _has_recorded(first, "is_locked")
    lock.unlink()
    new = applications().start(lock)
    old.kill()
    until("it opens the new file", lambda: str(lock) in open_files(first.process.pid))
    assert first.document()["token"] == 1
    new.kill()
    second.until_leader()


@pytest.mark.slow
def test_restarted_sidecar_keeps_term_when_lock_file_was_deleted(
    sidecars: Sidecars, applications: Callable[..., Application], tmp_path: Path
) -> None:
    lock = tmp_path / "app.lock"
    first, _ = _pair(sidecars, "deleted", "--lock-file", str(lock))
    applications().start(lock)
    _has_recorded(first, "is_locked")
    lock.unlink()
    first.kill()
    assert first.start().until_leader()["term"] == 1


def test_draining_sidecar_keeps_the_lease_while_the_application_holds_the_lock_file(
    sidecars: Sidecars, nodes: Quorum, applications: Callable[..., Application], tmp_path: Path
) -> None:
    lock, application = tmp_path / "app.lock", applications()
    options = ("--lock-file", str(lock), "--drain", f"tcp://127.0.0.1:{application.port}", "--drain-timeout", "1")
    first, _ = _pair(sidecars, "graceful", *options)
    application.start(lock)
    _has_recorded(first, "is_locked")
    application.close_port()
    until("the port is closed", lambda: not is_listening(application.port))
    assert first.stop() == 0
    assert _holder(nodes, "graceful") == "pod-a"


def test_h23_deleted_pod_hands_over_only_when_the_application_frees_the_lock_file(
    sidecars: Sidecars, nodes: Quorum, applications: Callable[..., Application], tmp_path: Path
) -> None:
    lock = tmp_path / "app.lock"
    options = ("--lock-file", str(lock), "--max-remaining", "0.5", "--step-down-grace", "0")
    first, second = _pair(sidecars, "deleted-pod", *options)
    application = applications().start(lock)
    _has_recorded(first, "is_locked")
    (first.state / FILE_TERMINATING).touch()
    until("the sidecar has seen the hook", lambda: said.AWAITS_LOCK_FILE in first.output)
    assert first.ask("POST", "/v1/leases/deleted-pod/step-down").status == 202
    over_s = time.monotonic() + 1
    until("the last deadline is over", lambda: time.monotonic() > over_s)
    assert _holder(nodes, "deleted-pod") == "pod-a"
    application.kill()
    second.until_leader()
    assert first.output.count(said.AWAITS_LOCK_FILE) == 1


def test_sidecar_does_not_release_lease_on_sigterm_while_lock_file_is_held(
    sidecars: Sidecars, nodes: Quorum, applications: Callable[..., Application], tmp_path: Path
) -> None:
    lock = tmp_path / "app.lock"
    first, _ = _pair(sidecars, "alive", "--lock-file", str(lock), "--drain-timeout", "1")
    applications().start(lock)
    _has_recorded(first, "is_locked")
    assert first.stop() == 0
    assert _holder(nodes, "alive") == "pod-a"


@pytest.mark.slow
@pytest.mark.parametrize("duration", ["10m", "never"])
def test_terminating_sidecar_releases_lease_when_lock_file_is_unlocked(
    sidecars: Sidecars, applications: Callable[..., Application], tmp_path: Path, duration: str
) -> None:
    lock = tmp_path / "app.lock"
    options = ("--lock-file", str(lock), "--drain-timeout", "10m")
    first, second = _pair(sidecars, f"freed-{duration}", *options, shared=("--duration", duration))
    application = applications().start(lock)
    _has_recorded(first, "is_locked")
    first.process.send_signal(signal.SIGTERM)
    until("it shuts down", lambda: "shutting down" in first.tail())
    assert first.is_leader()
    application.kill()
    second.until_leader()


@pytest.mark.slow
def test_app_port_variable_is_ignored_if_it_contains_kubernetes_service_url(sidecars: Sidecars) -> None:
    sidecar = sidecars.make("pod-a", "linked", *LONG)
    sidecar.variables["LEADERLEASE_APP_PORT"] = "tcp://10.96.0.7:80"
    assert sidecar.start().until_leader()["term"] == 1


# --- a copy of the pod -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("label", ["", "false"])
def test_sidecar_in_pod_without_injection_label_starts_but_does_not_campaign(
    sidecars: Sidecars, nodes: Quorum, tmp_path: Path, label: str
) -> None:
    """A copy of a pod has neither the injection label nor the CA annotation, so its CA file is empty."""
    (tmp_path / "ca.crt").touch()
    copy = sidecars.make("copy", f"copied{label}", *LONG, "--tls-ca", str(tmp_path / "ca.crt"))
    copy.variables["LEADERLEASE_POD_LABEL"] = label
    assert "leaderlease.dev/inject" in copy.start().until_state("stopped")["reason"]
    assert (copy.ask("GET", "/readyz").status, copy.ask("GET", "/leader").status) == (200, 503)
    assert copy.ask("POST", f"/v1/leases/copied{label}/step-down").status == 503
    assert copy.stop() == 0


def test_sidecar_in_pod_with_injection_label_acquires_lease(sidecars: Sidecars) -> None:
    sidecar = sidecars.make("pod-a", "labelled", *LONG)
    sidecar.variables["LEADERLEASE_POD_LABEL"] = "labelled"
    assert sidecar.start().until_leader()["term"] == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flag", "value"),
    [("--max-remaining", "0.1"), ("--max-remaining", "0"), ("--app-port", "70000"), ("--lock-file", "/no/such/lock")],
)
def test_invalid_option_error_includes_flag_and_value(sidecars: Sidecars, flag: str, value: str) -> None:
    with pytest.raises(AssertionError, match=f"(?s)exited during startup.*{flag}.*{value}"):
        sidecars.start("pod-a", "invalid", flag, value)
