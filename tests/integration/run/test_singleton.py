"""The copy of the wrapper, and the probes that injection writes for it. ``tests/e2e`` has the kubelet."""

import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import trustme

from leaderlease.controller.injection.singleton_workloads import WITHOUT_PERIOD
from leaderlease.conventions import singleton
from leaderlease.run.singleton.probe import UNPROBED_S
from leaderlease.run.singleton.state import LEADER, STANDBY, STARTING
from support.durations import LONG_LEASE
from support.grpc_health import NOT_SERVING, SERVING, UNKNOWN, HealthServer
from support.refusals import names
from support.singletons import ADDRESS, FIPS, Container
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until
from support.wrappers import SHELL, Runs, end, is_alive, next_line

type Make = Callable[..., Container]
FAILS = {"exec": {"command": ["false"]}}
PASSES = {"exec": {"command": ["true"]}}


@pytest.fixture
def container(wrapper_copy: Path, tmp_path: Path) -> Make:
    numbers = iter(range(10))
    return lambda *program, **fields: Container(wrapper_copy, tmp_path / f"pod-{next(numbers)}", *program, **fields)


def leader(container: Make, **fields: Any) -> Container:
    made = container(**fields)
    made.state.report(LEADER)
    return made


def age(made: Container, seconds: float) -> None:
    """Pretend that the program was started this long ago."""
    made.state.report(LEADER)
    role, start, process = made.state._read("wrapper").split(" ", 2)
    made.state._write("wrapper", f"{role} {float(start) - seconds} {process}")


def exists(path: Path) -> dict[str, Any]:
    return {"exec": {"command": ["test", "-e", str(path)]}}


def start(runs: Runs, made: Container, *before: str, **variables: str) -> subprocess.Popen[str]:
    made.environment |= {
        "LEADERLEASE_ENDPOINTS": ",".join(runs.quorum.endpoints),
        "LEADERLEASE_LEASE": runs.lease,
        "LEADERLEASE_DURATION": LONG_LEASE,
        **variables,
    }
    words = [*before, *made.words(made.spec["command"])]
    process = subprocess.Popen(words, env=made.environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    runs.processes.append(process)
    return process


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.server.requests.append((self.path, dict(self.headers)))
        path, _, location = self.path.partition("?to=")
        self.send_response_only(103)
        self.end_headers()
        self.send_response(int(path[1:]) if path[1:].isdigit() else 200)
        if location:
            self.send_header("Location", self.path if location == "self" else location)
        self.end_headers()

    def log_message(self, *_arguments: object) -> None:
        pass


@pytest.fixture
def serve() -> Iterator[Callable[..., Any]]:
    servers = []

    def started(*, is_tls: bool = False, host: str = ADDRESS) -> ThreadingHTTPServer:
        server = ThreadingHTTPServer((host, 0), Handler)
        server.requests = []
        if is_tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            trustme.CA().issue_cert("another.example").configure_cert(context)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=partial(server.serve_forever, 0.01), daemon=True).start()
        servers.append(server)
        return server

    yield started
    for server in servers:
        server.shutdown()
        server.server_close()


def test_probes_follow_an_election_and_a_handover(runs: Runs, container: Make) -> None:
    pods = [container("sh", "-c", "echo up; exec sleep 600", livenessProbe=FAILS, readinessProbe=FAILS) for _ in "ab"]
    assert next_line(start(runs, pods[0], LEADERLEASE_IDENTITY="a")) == "up"
    second = start(runs, pods[1], LEADERLEASE_IDENTITY="b")
    until("the standby is ready", lambda: not pods[1].probe("readiness"))
    assert [bool(pod.probe("liveness")) for pod in pods] == [True, False]

    until("it is a candidate", lambda: "b" in runs.ask(lambda client: client.get(runs.lease)).candidates)
    runs.ask(lambda client: client.step_down(runs.lease, "b"))
    assert next_line(second) == "up"
    assert [bool(pod.probe("liveness")) for pod in pods] == [False, True]
    assert [bool(pod.probe("readiness")) for pod in pods] == [False, True]


def test_program_that_ignores_a_handover_is_killed_after_the_grace_period(runs: Runs, container: Make) -> None:
    deaf = container("sh", "-c", "trap '' TERM; echo $$; exec sleep 600")
    first = start(runs, deaf, LEADERLEASE_IDENTITY="a", **{singleton.VARIABLE_GRACE: "1"})
    pid = int(next_line(first))
    second = start(runs, container("sh", "-c", "echo up; exec sleep 600"), LEADERLEASE_IDENTITY="b")
    until("it is a candidate", lambda: "b" in runs.ask(lambda client: client.get(runs.lease)).candidates)
    runs.ask(lambda client: client.step_down(runs.lease, "b"))
    assert next_line(second) == "up"
    assert (is_alive(pid), first.poll()) == (False, None)


def test_wrapper_that_reaches_no_node_is_alive_but_not_ready_whatever_its_container_was_before(
    runs: Runs, container: Make
) -> None:
    made = leader(container, livenessProbe=FAILS)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        process = start(runs, made, LEADERLEASE_ENDPOINTS=f"127.0.0.1:{closed.getsockname()[1]}")
        names(process.stderr.readline(), "keeps trying")
    assert made.probe("liveness") == ""
    names(made.probe("readiness"), "not reached a node")
    process.send_signal(signal.SIGTERM)
    assert end(process)[0] == 128 + signal.SIGTERM


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"LC_CTYPE": "C", "OPENSSL_CONF": "/own.cnf", "GLIBC_TUNABLES": "glibc.malloc.check=0:glibc.malloc.perturb=0"},
    ],
)
def test_program_and_probes_get_the_environment_of_the_container(
    runs: Runs, container: Make, more: dict[str, str], tmp_path: Path
) -> None:
    made = container("env", livenessProbe={"exec": {"command": ["cp", "/proc/self/environ", str(tmp_path / "env")]}})
    code, out, _ = end(start(runs, made, PYTHONHOME="/nowhere", PYTHONPATH="/nowhere", **more))
    seen = dict(line.split("=", 1) for line in out.splitlines() if not line.startswith("LEASE_"))
    assert (code, seen) == (0, made.environment)

    made.state.report(LEADER)
    assert made.probe("liveness") == ""
    assert {entry.partition("=")[0] for entry in (tmp_path / "env").read_text().split("\0")} >= made.environment.keys()
    assert ("LC_CTYPE" in (tmp_path / "env").read_text()) == bool(more)


def test_job_runs_once_per_tick_as_process_1_of_an_empty_image(runs: Runs, wrapper_copy: Path, tmp_path: Path) -> None:
    """The image has only settings that our libraries cannot obey, and a zone file that is not one."""
    runs.declare()
    root = tmp_path / "root"
    for folder in ("leaderlease", "proc", "dev", "etc", "usr/share/zoneinfo/Asia"):
        (root / folder).mkdir(parents=True)
    (root / "etc/hosts").write_text("127.0.0.1 nodes\n")
    (root / "etc/nsswitch.conf").write_text("hosts: mymachines [UNAVAIL=return] files\n")
    (root / "usr/share/zoneinfo/Asia/Kathmandu").write_text("outdated")
    mounts = (
        f"mount --bind -o ro {wrapper_copy} leaderlease && mount -t tmpfs state leaderlease/{singleton.STATE} && "
        'mount -t proc proc proc && mount --rbind /dev dev && exec "$0" . "$@"'
    )
    as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
    alone = ["unshare", *as_root, "--mount", "--pid", "--fork", "--kill-child", "sh", "-c", mounts, "/usr/sbin/chroot"]
    program = [*singleton.command("")[:-1], "-c", "import os; print(os.environ['LEASE_PERIOD'])"]
    environment = {
        "PATH": os.defpath,
        "LEADERLEASE_ENDPOINTS": ",".join(one.replace("127.0.0.1", "nodes") for one in runs.quorum.endpoints),
        "LEADERLEASE_LEASE": runs.lease,
        "LEADERLEASE_ONCE_PER": "0 0 1 1 *",
        "LEADERLEASE_TIMEZONE": "Asia/Kathmandu",
    }
    words = [*alone, *singleton.command(singleton.WRAPPER), "--", *program]
    call = partial(subprocess.run, words, cwd=root, env=environment, capture_output=True, text=True, timeout=60)
    first, second = call(), call()
    assert (first.returncode, second.returncode, second.stdout) == (0, 0, ""), first.stderr + second.stderr
    assert time.gmtime(int(first.stdout))[1:5] == (12, 31, 18, 15)


@pytest.mark.parametrize(("variable", "word"), [("WAIT", "soon"), ("ONCEPER", "LEADERLEASE_ONCE_PER")])
def test_bad_variable_is_named(runs: Runs, container: Make, variable: str, word: str) -> None:
    code, _, err = end(start(runs, container(), **{f"LEADERLEASE_{variable}": "soon"}))
    assert code == 2
    names(err, f"LEADERLEASE_{variable}", word)


def test_job_that_is_started_by_hand_runs_in_a_finished_period_and_leaves_it_finished(
    runs: Runs, container: Make
) -> None:
    tick = {"LEADERLEASE_ONCE_PER": "0 0 1 1 *", "LEADERLEASE_TIMEZONE": "UTC", "LEADERLEASE_AT_MOST_ONCE": "true"}
    by_hand = tick | WITHOUT_PERIOD
    ends = [end(start(runs, container("echo", "ran"), **one))[:2] for one in (tick, by_hand, by_hand, tick)]
    assert ends == [(0, "ran\n"), (0, "ran\n"), (0, "ran\n"), (0, "")]


def test_field_in_the_name_of_a_job_is_refused(runs: Runs, container: Make) -> None:
    code, _, err = end(start(runs, container(), LEADERLEASE_LEASE="shop/jobs/${TENANT}", LEADERLEASE_ONCE_PER="1h"))
    assert code == 2
    names(err, "LEADERLEASE_LEASE", "${TENANT}", "{{")


def test_misspelt_variable_is_refused_in_the_log_format(runs: Runs, container: Make) -> None:
    variables = {"LEADERLEASE_LEASE": "", "LEADERLEASE_LEAS": runs.lease, "LEADERLEASE_LOG_FORMAT": "json"}
    code, _, err = end(start(runs, container(), **variables))
    assert code == 2
    names(str(json.loads(err)), "did you mean LEADERLEASE_LEASE?")


def test_openssl_configuration_of_the_image_is_ignored(
    runs: Runs, container: Make, serve: Callable[..., Any], tmp_path: Path
) -> None:
    (tmp_path / "openssl.cnf").write_text(FIPS)
    fips = {"OPENSSL_CONF": str(tmp_path / "openssl.cnf")}
    use = [sys.executable, "-c", "import ssl; ssl.create_default_context()"]
    assert subprocess.run(use, env=fips, capture_output=True, check=False).returncode, "the file has no effect"

    made = container(livenessProbe={"httpGet": {"port": serve(is_tls=True).server_port, "scheme": "HTTPS"}})
    assert end(start(runs, made, **fips))[0] == 0
    made.state.report(LEADER)
    assert made.probe("liveness") == ""


@pytest.mark.parametrize("role", [STARTING, STANDBY, LEADER])
def test_hook_runs_only_beside_the_program(container: Make, tmp_path: Path, role: str) -> None:
    made = container(lifecycle={"preStop": {"exec": {"command": ["touch", str(tmp_path / "stopped")]}}})
    made.state.report(role)
    assert made.probe("preStop") == ""
    assert (tmp_path / "stopped").exists() == (role == LEADER)


@pytest.mark.parametrize("number", first_in_ci([signal.SIGWINCH, signal.SIGUSR1, signal.SIGHUP, signal.SIGRTMIN + 3]))
def test_standby_survives_a_signal_until_the_hook_has_made_it_the_stop_signal(
    runs: Runs, container: Make, number: int
) -> None:
    next_line(runs.start("sh", "-c", "echo up; exec sleep 600"))
    made = container()
    assert made.probe("preStop") == "", "the container was stopped before, and is now restarted"
    standby = start(runs, made, "setsid", LEADERLEASE_IDENTITY="b")
    until("it is a candidate", lambda: "b" in runs.ask(lambda client: client.get(runs.lease)).candidates)
    standby.send_signal(number)
    standby.send_signal(signal.SIGUSR2)
    assert any("SIGUSR2 is ignored" in line for line in standby.stderr)
    assert made.probe("preStop") == ""
    standby.send_signal(number)
    assert end(standby)[0] == 128 + number


@pytest.mark.parametrize("is_leader", first_in_ci([True, False]))
def test_pod_begins_no_term_between_its_hook_and_its_signal(runs: Runs, container: Make, is_leader: bool) -> None:
    program = ("sh", "-c", "echo up; exec sleep 600")
    if not is_leader:
        next_line(runs.start(*program))
    made = container(*program)
    process = start(runs, made, LEADERLEASE_IDENTITY="b")
    if is_leader:
        assert next_line(process) == "up"
    else:
        until("it is a candidate", lambda: "b" in runs.ask(lambda client: client.get(runs.lease)).candidates)
    assert made.probe("preStop") == ""
    runs.ask(lambda client: client.step_down(runs.lease, "" if is_leader else "b"))
    assert end(process)[:2] == (143, "")


def test_handover_sends_the_stop_signal_of_the_container(runs: Runs, container: Make) -> None:
    script = "trap 'echo stops; exit' WINCH; echo up; sleep 600 & wait"
    process = start(runs, container(*SHELL, script, lifecycle={"stopSignal": "SIGWINCH"}))
    assert next_line(process) == "up"
    runs.ask(lambda client: client.step_down(runs.lease))
    assert next_line(process) == "stops"


def test_sleep_hook_tells_the_wrapper_too(container: Make) -> None:
    made = leader(container, lifecycle={"preStop": {"sleep": {"seconds": 0}}})
    assert (made.probe("preStop"), made.state.is_stopping()) == ("", True)


def test_initial_delay_counts_from_each_election(container: Make) -> None:
    made = container(livenessProbe=FAILS | {"initialDelaySeconds": 600})
    age(made, 601)
    names(made.probe("liveness"), "false", "exited with 1")
    made.state.report(LEADER)
    assert made.probe("liveness") == ""


def test_liveness_waits_for_the_startup_probe_after_each_election(container: Make, tmp_path: Path) -> None:
    startup = exists(tmp_path / "up") | {"periodSeconds": 10, "failureThreshold": 50, "initialDelaySeconds": 100}
    made = container(startupProbe=startup, livenessProbe=FAILS)
    age(made, 500)
    assert [made.probe("liveness") for _ in range(2)] == ["", ""]
    (tmp_path / "up").touch()
    assert [bool(made.probe("liveness")) for _ in range(2)] == [False, True]

    made.state.report(LEADER)
    assert [made.probe("liveness") for _ in range(2)] == ["", ""], "the startup probe has its own initial delay"
    (tmp_path / "up").unlink()
    age(made, 601)
    names(made.probe("liveness"), "test", "exited with 1")


@pytest.mark.parametrize("others", first_in_ci([["livenessProbe", "readinessProbe"], ["livenessProbe"], []]), ids=str)
def test_program_whose_startup_probe_never_passes_is_not_ready_and_then_not_alive(
    container: Make, others: list[str]
) -> None:
    made = leader(container, startupProbe=FAILS | {"failureThreshold": 60}, **dict.fromkeys(others, PASSES))
    assert [bool(made.probe(kind)) for kind in ("liveness", "readiness")] == [False, True]
    age(made, 601)
    assert ["false" in made.probe(kind) for kind in ("liveness", "readiness")] == [True, True]


def test_readiness_waits_for_the_delay_of_the_startup_probe_and_then_asks_its_own(
    container: Make, tmp_path: Path
) -> None:
    (tmp_path / "ready").touch()
    made = leader(
        container, startupProbe=PASSES | {"initialDelaySeconds": 600}, readinessProbe=exists(tmp_path / "ready")
    )
    names(made.probe("readiness"), "starting")
    age(made, 601)
    assert made.probe("readiness") == ""
    (tmp_path / "ready").unlink()
    names(made.probe("readiness"), "test")


def test_killed_wrapper_is_not_taken_for_a_leader(runs: Runs, container: Make) -> None:
    made = container("sh", "-c", "echo up; exec sleep 600", livenessProbe=FAILS)
    process = start(runs, made)
    assert (next_line(process), made.probe("readiness")) == ("up", "")
    process.kill()
    end(process)
    assert [bool(made.probe(kind)) for kind in ("liveness", "readiness")] == [False, True]


def test_wrapper_of_an_earlier_container_is_not_taken_for_the_process_with_its_pid(container: Make) -> None:
    made = leader(container)
    made.state._write("wrapper", made.state._read("wrapper").rpartition(" ")[0] + " 1")
    assert made.probe("readiness")


def test_check_does_not_count_if_the_term_ends_while_it_runs(container: Make, tmp_path: Path) -> None:
    ends = {"exec": {"command": ["sed", "-i", f"s/{LEADER}/{STANDBY}/", f"{tmp_path}/pod-0/{singleton.STATE}/wrapper"]}}
    made = leader(container, readinessProbe=ends | {"timeoutSeconds": 30})
    made.environment[singleton.VARIABLE_VERDICT_FILE] = str(tmp_path / "missing")
    names(made.probe("readiness"), "no pod of this revision")


@pytest.mark.parametrize(
    ("content", "failure"),
    [("ready\n", ""), ("not ready", "not ready"), (" \n", "see the LeaderLease"), (None, "see the LeaderLease")],
)
def test_verdict_decides_only_the_readiness_of_a_standby(
    container: Make, tmp_path: Path, content: str | None, failure: str
) -> None:
    made = leader(container, livenessProbe=PASSES, readinessProbe=PASSES)
    made.environment[singleton.VARIABLE_VERDICT_FILE] = str(tmp_path / "verdict")
    if content is not None:
        (tmp_path / "verdict").write_text(content)
    assert made.probe("readiness") == ""
    made.state.report(STANDBY)
    found = made.probe("readiness")
    assert failure in found if failure else found == ""
    assert made.probe("liveness") == ""


@pytest.mark.parametrize(
    ("verdict", "is_ready_at_once"),
    [("", False), ("RevisionOnTrial: wait", False), ("ServiceSelectsStandby: web", True), ("ready", True)],
)
def test_program_without_a_probe_must_run_for_a_while_in_its_trial(
    container: Make, tmp_path: Path, verdict: str, is_ready_at_once: bool
) -> None:
    made = container()
    made.environment[singleton.VARIABLE_VERDICT_FILE] = str(tmp_path / "verdict")
    (tmp_path / "verdict").write_text(verdict)
    age(made, -PATIENCE_S)  # however slow the probe is
    assert (made.probe("readiness") == "") == is_ready_at_once
    age(made, UNPROBED_S)
    assert made.probe("readiness") == ""


@pytest.mark.parametrize(
    ("fields", "failure"),
    [
        ({}, ""),
        ({"service": "$(shop)"}, ""),
        ({"service": "down"}, "NOT_SERVING"),
        ({"service": "unset"}, "UNKNOWN"),
        ({"service": "missing"}, "status 5"),
        ({"mode": "TLS"}, ""),
    ],
    ids=str,
)
def test_grpc_probe_passes_only_a_service_that_is_serving(
    container: Make, fields: dict[str, str], failure: str
) -> None:
    context = None
    if "mode" in fields:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        trustme.CA().issue_cert("another.example").configure_cert(context)
    responses = {"": SERVING, "$(shop)": SERVING, "down": NOT_SERVING, "unset": UNKNOWN}
    with closing(HealthServer(ADDRESS, responses, context)) as server:
        probe = {"grpc": {"port": server.port, **fields}, "timeoutSeconds": 30}
        made = leader(container, startupProbe=probe, readinessProbe=probe)
        found = made.probe("readiness")
    assert failure in found if failure else found == ""


def test_grpc_probe_fails_at_a_server_of_http_1(container: Make, serve: Callable[..., Any]) -> None:
    probe = {"grpc": {"port": serve().server_port}, "timeoutSeconds": 30}
    names(leader(container, livenessProbe=probe).probe("liveness"), "grpc port")


def test_startup_probe_alone_still_delays_readiness_and_restarts_a_program_that_never_starts(
    container: Make, tmp_path: Path
) -> None:
    made = leader(container, startupProbe=exists(tmp_path / "up") | {"failureThreshold": 60})
    assert [bool(made.probe(kind)) for kind in ("liveness", "readiness")] == [False, True]
    age(made, 601)
    assert made.probe("liveness")
    (tmp_path / "up").touch()
    assert made.probe("readiness") == ""
    (tmp_path / "up").unlink()
    assert [made.probe(kind) for kind in ("liveness", "readiness")] == ["", ""]


def test_startup_probe_that_hangs_is_killed_and_does_not_fail_liveness(container: Make, tmp_path: Path) -> None:
    hangs = {"exec": {"command": ["sh", "-c", f"sleep 600 & echo $! > {tmp_path}/pid; wait"]}, "failureThreshold": 60}
    made = leader(container, startupProbe=hangs)
    assert made.probe("liveness") == ""
    names(made.probe("readiness"), "timed out after 1 s")
    if (tmp_path / "pid").exists() and (pid := (tmp_path / "pid").read_text()):
        until("its child has ended", lambda: not is_alive(int(pid)))


def test_missing_command_fails(container: Make) -> None:
    names(leader(container, livenessProbe={"exec": {"command": ["redis-clx"]}}).probe("liveness"), "redis-clx")


@pytest.mark.parametrize(
    ("path", "failure"),
    [
        ("/204", ""),
        ("/304", ""),
        ("/400", "400"),
        ("/503", "503"),
        ("/302?to=/200", ""),
        ("/302?to=/503", "503"),
        ("/302?to=http://127.0.0.3:1/", ""),
        ("/302?to=self", "redirects"),
    ],
)
def test_http_probe_decides_like_the_kubelet(
    container: Make, serve: Callable[..., Any], path: str, failure: str
) -> None:
    probe = {"httpGet": {"port": "web", "path": path}, "timeoutSeconds": 30}
    made = leader(container, ports=[{"name": "web", "containerPort": serve().server_port}], readinessProbe=probe)
    found = made.probe("readiness")
    assert failure in found if failure else found == ""


@pytest.mark.parametrize(("role", "module"), [(STANDBY, "signal"), (LEADER, "ctypes")])
def test_https_probe_imports_only_what_it_needs(
    container: Make, serve: Callable[..., Any], role: str, module: str
) -> None:
    get = {"port": serve(is_tls=True).server_port, "scheme": "HTTPS"}
    made = container(livenessProbe={"httpGet": get, "timeoutSeconds": 30})
    made.state.report(role)
    words = made.words(made.spec["livenessProbe"]["exec"]["command"])
    words.insert(words.index("-ISB"), "-Ximporttime")
    imported = subprocess.run(words, env=made.environment, capture_output=True, text=True, check=True).stderr.split()
    assert "os" in imported
    assert module not in imported


def test_http_probe_sends_the_request_of_the_kubelet(container: Make, serve: Callable[..., Any]) -> None:
    server = serve(host="127.0.0.1")
    headers = [{"name": "host", "value": "shop"}, {"name": "X-Key", "value": "a$$b"}, {"name": "Accept", "value": ""}]
    get = {"host": "localhost", "port": server.server_port, "path": "ü b?x=%20", "httpHeaders": headers}
    assert leader(container, livenessProbe={"httpGet": get, "timeoutSeconds": 30}).probe("liveness") == ""
    sent = {"User-Agent": "kube-probe/1", "host": "shop", "X-Key": "a$$b", "Connection": "close"}
    assert server.requests == [("/%C3%BC%20b?x=%20", sent)]


def test_port_that_accepts_but_never_answers_passes_only_a_tcp_probe(container: Make) -> None:
    with socket.create_server((ADDRESS, 0)) as silent:
        place = {"port": silent.getsockname()[1]}
        tcp = leader(container, livenessProbe={"tcpSocket": place, "timeoutSeconds": 30})
        assert tcp.probe("liveness") == ""
        for action in ("httpGet", "grpc"):
            names(leader(container, livenessProbe={action: place}).probe("liveness"), "timed out after 1 s")
    names(tcp.probe("liveness"), str(place["port"]), "refused")
