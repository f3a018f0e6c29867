"""The kubectl plugin: rights, the web page, and nodes that die while it runs."""

import asyncio
import json
import re
import shlex
import signal
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from e2e.harness import audit, kube, plugin
from e2e.harness.kube import Deploy
from leaderlease.cli.plugin import access
from leaderlease.cli.plugin.kubectl import Kubectl
from leaderlease.cli.survey import survey
from support.documented import shown, type_in
from support.program import Program
from support.refusals import refused
from support.waiting import PATIENCE_S, until_async

PODS = [f"leaderlease-node-{ordinal}" for ordinal in range(3)]


@pytest.fixture(params=["checkout", pytest.param("wheel", marks=pytest.mark.slow)])
def programs(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The programs of the checkout, or of a new environment that has only the wheel and its locked dependencies."""
    if request.param == "checkout":
        return plugin.PROGRAMS
    home = tmp_path_factory.mktemp("wheel")
    kube.run(sys.executable, "-m", "build", "--wheel", "--no-isolation", "--outdir", str(home), str(kube.ROOT))
    kube.run(sys.executable, "-m", "venv", "--without-pip", str(home / "venv"))
    install = (sys.executable, "-m", "pip", "--python", str(home / "venv"), "install", "--no-deps")
    kube.run(*install, "--require-hashes", "-r", str(kube.ROOT / "requirements" / "agent.txt"))
    kube.run(*install, *map(str, home.glob("*.whl")))
    return home / "venv" / "bin"


@contextmanager
def running(folder: Path, variables: dict[str, str], *arguments: str) -> Iterator[Program]:
    """Run a command of the plugin that does not end by itself."""
    program = Program(arguments[0], folder / f"{arguments[0]}.log")
    program.launch(["kubectl", "leaderlease", *arguments], variables)
    try:
        yield program
    finally:
        program.kill()
        print(program.output)


def fetch(page: Program, path: str = "") -> str:
    """Return a path of the page that ``ui`` serves."""
    address = kube.until("the page has an address", lambda: re.search(r"http://\S+/", page.output))[0]
    with urllib.request.urlopen(address + path, timeout=PATIENCE_S) as answer:
        return str(answer.read().decode())


def forwards_of(program: Program) -> list[Path]:
    """Return the ``/proc`` folders of the plugin's port-forwards."""
    assert program.process is not None
    table = kube.run("ps", "-ww", "--ppid", str(program.process.pid), "-o", "pid=,args=")
    found = [Path("/proc", line.split()[0]) for line in table.splitlines() if "port-forward" in line]
    assert found, table
    return found


def is_running(process: Path) -> bool:
    """Return whether the process of a ``/proc`` folder has not ended. One that is not reaped yet has no arguments."""
    try:
        return bool((process / "cmdline").read_bytes())
    except OSError:
        return False


def test_rights_come_from_rbac_and_no_secret_is_read(
    deploy: Deploy, space: str, programs: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    app = deploy()
    leader = app.leader()
    others = sorted({pod["metadata"]["name"] for pod in app.pods()} - {leader.pod})
    began = audit.now()
    monkeypatch.setenv("LEADERLEASE_ENDPOINTS", "not an address")
    monkeypatch.setenv("LEADERLEASE_TOKEN_FILE", str(tmp_path / "absent"))
    run = partial(plugin.run, programs=programs)
    with (
        plugin.user("viewer", space, tmp_path, role=plugin.VIEWER) as viewer,
        plugin.user("administrator", space, tmp_path, role=plugin.ADMINISTRATOR) as administrator,
        plugin.user("developer", space, tmp_path, views_namespace=True) as developer,
        plugin.user("stranger", space, tmp_path) as stranger,
    ):
        (lease,) = json.loads(run("-o", "json", "get", user=viewer).out)["items"]
        assert (lease["name"], lease["holder"]["name"], lease["holder"]["nonce"]) == (app.lease, leader.pod, "")
        assert sorted(lease["candidates"]) == others
        status = json.loads(run("status", "-o", "json", user=viewer).out)
        assert [(node["endpoint"], node["state"]) for node in status["nodes"]] == [(pod, "voting") for pod in PODS]
        account = f'serviceaccounts/token "{plugin.ADMINISTRATOR}"'
        refused(run("transfer", "app", user=viewer), 77, ("create", account, f"--role={plugin.ADMINISTRATOR}"))

        with running(tmp_path, plugin.environment(viewer, programs), "ui", "--listen", "127.0.0.1:0") as page:
            assert "<html" in fetch(page)
            kube.until("the page names the holder", lambda: leader.pod in fetch(page, f"api/why?name={app.lease}"))
            forwards = forwards_of(page)
            page.signal(signal.SIGKILL)
        kube.until("no port-forward is left", lambda: not any(map(is_running, forwards)))

        answer = json.loads(run("why", "app", "-o", "json", user=developer).out)
        assert answer["holder"]["name"] == leader.pod
        assert "leaderquorums" in " ".join(answer["notes"])
        refused(run("get", user=stranger), 77, (stranger.name, "get leaderquorums", "clusterrolebinding"))

        assert run("transfer", "app", "--to", others[0], user=administrator).code == 0
        assert app.journal.next_reign(leader.term).pod == others[0]
        refused(run("verify", app.lease, str(leader.term), user=administrator), 76, app.lease)

    calls = [call for call in audit.calls(began) if call.account.startswith(f"{space}:")]
    assert {"serviceaccounts/token", "pods/portforward"} <= {call.resource for call in calls}
    assert [str(call) for call in calls if call.resource == "secrets"] == []
    tokens = [call.name for call in calls if call.resource == "serviceaccounts/token" and "admin" in call.account]
    assert tokens == [plugin.ADMINISTRATOR, plugin.VIEWER]


@pytest.mark.slow
def test_admin_of_a_namespace_operates_its_leases_and_no_others(deploy: Deploy, space: str, tmp_path: Path) -> None:
    app = deploy()
    leader = app.leader()
    successor = min({pod["metadata"]["name"] for pod in app.pods()} - {leader.pod})
    with plugin.user("owner", space, tmp_path, owns_namespace=True) as owner:
        run = partial(plugin.run, user=owner)
        kube.until("the list names the holder", lambda: leader.pod in run("get").out)
        assert run("why", "app").code == 0
        assert json.loads(run("transfer", "app", "--to", successor, "-o", "json").out)["to"] == successor
        assert app.journal.next_reign(leader.term).pod == successor
        refused(run("get", "-A"), 77, (owner.name, "list leaderleases"))
        refused(run("transfer", f"{kube.NAMESPACE}/operator"), 77, (owner.name, kube.NAMESPACE))


@pytest.mark.slow
def test_commands_that_the_errors_print_grant_the_missing_rights(space: str, tmp_path: Path) -> None:
    bindings = []
    with plugin.user("newcomer", space, tmp_path) as newcomer:
        try:
            for right in (("get", "leaderquorums.leaderlease.dev", "-A"), ("list", "pods", "-n", kube.NAMESPACE)):
                error = plugin.run("quorum", "compact", "--dry-run", user=newcomer).err
                bindings += kube.run(*shlex.split(error.rpartition("with: ")[2]), "-o", "name").split()
                plugin.wait_until_allowed(newcomer, *right)
            assert "a compaction is possible" in plugin.run("quorum", "compact", "--dry-run", user=newcomer).out
        finally:
            kube.kubectl("delete", "-n", kube.NAMESPACE, *bindings, is_checked=False)


@pytest.mark.slow
def test_documented_bindings_and_fallback_work(installed: None) -> None:
    try:
        type_in(shown("kubectl.md", "create rolebinding"))
        member = ("--as=alice", "--as-group=developers")
        kube.until("the group may ask", lambda: plugin.run("quorum", "members", *member).code == 0)
        refused(plugin.run("quorum", "compact", "--dry-run", *member), 77, "alice")
        assert plugin.run("quorum", "compact", "--dry-run", "--as=bob", "--as-group=sre").code == 0
    finally:
        made = ("clusterrolebinding/leaderlease-readers", "rolebinding/developers", "rolebinding/sre")
        kube.kubectl("delete", "-n", kube.NAMESPACE, *made, "--ignore-not-found")
    assert "3 of 3" in type_in(shown("kubectl.md", " exec "))


@pytest.mark.slow
async def test_long_command_connects_with_a_renewed_token(installed: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access, "TOKEN_RENEWAL_S", 0.0)
    monkeypatch.setattr(access, "TOKEN_CHECK_S", 1.0)
    async with access.connect(Kubectl(), "default", timeout_s=PATIENCE_S) as connection:
        token = connection.token
        assert callable(token)
        first = token()
        await until_async(lambda: token() != first)
        assert [node.failure for node in await survey(connection)] == [""] * 3
    assert asyncio.all_tasks() == {asyncio.current_task()}


@pytest.mark.slow
@pytest.mark.alone
def test_watch_and_page_continue_after_all_pods_were_killed_or_recreated(deploy: Deploy, tmp_path: Path) -> None:
    app = deploy()
    with (
        running(tmp_path, plugin.environment(), "get", "-n", app.namespace, "-w", "-o", "json") as watch,
        running(tmp_path, plugin.environment(), "ui", "--listen", "127.0.0.1:0") as page,
    ):
        kube.until("the watch has begun", lambda: app.lease in watch.output)
        for pod in PODS:
            kube.kill_processes(kube.get("pod", pod, "-n", kube.NAMESPACE)["metadata"]["uid"])
            kube.kubectl("delete", "pod", pod, "-n", kube.NAMESPACE)
            kube.settle()
        term = json.loads(plugin.run("transfer", app.lease, "-o", "json").out)["term"]
        kube.until("the watch shows the transfer", lambda: f'"term":{term},' in watch.output)
        kube.until("the page shows it", lambda: f'"term":{term},' in fetch(page, f"api/why?name={app.lease}"))
        forwards = forwards_of(watch) + forwards_of(page)
        watch.signal(signal.SIGINT)
        assert (watch.exit_code(), page.stop()) == (130, 0)
    assert not any(map(is_running, forwards))
    assert "127.0.0.1" not in watch.output
    assert "Traceback" not in watch.output + page.output


@pytest.mark.slow
@pytest.mark.alone
def test_pod_on_a_dead_host_is_unreachable_and_fails_no_command(space: str, tmp_path: Path) -> None:
    """The host of the first pod loses power, because a command prefers that pod."""
    host = kube.get("pod", PODS[0], "-n", kube.NAMESPACE)["spec"]["nodeName"]
    lease = f"{kube.NAMESPACE}/operator"
    with running(tmp_path, plugin.environment(), "get", "-A", "-w") as watch:
        kube.until("the watch has begun", lambda: lease in watch.output)
        with kube.broken(("node", "kill", host), ("node", "start", host)):
            kube.until("the others miss the node", lambda: kube.quorum_healthy() == 2)
            for command in ("quorum members", f"get {lease}", f"why {lease}", "status -o json"):
                done = plugin.run(*command.split())
                assert (done.code, done.err, "127.0.0.1" in done.out) == (0, "", False)
            states = [(node["name"], node["state"]) for node in json.loads(done.out)["nodes"]]
            assert states == list(zip(PODS, ("unreachable", "voting", "voting"), strict=True))
            lines = len(watch.output.splitlines())
            kube.kubectl("delete", "pods", "-n", kube.NAMESPACE, "-l", kube.OPERATOR_LABELS, "--wait=false")
            kube.until("the watch shows the operator's release", lambda: len(watch.output.splitlines()) > lines)
