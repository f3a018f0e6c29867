"""The recipes of docs/schedulers.md, each in a new project with its real server, judged by the logs of its jobs."""

import itertools
import os
import re
import shlex
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest
import trustme

from leaderlease import blocking
from leaderlease.local.quorum import LocalQuorum
from support import scheduled_job
from support.brokers import write_celery_settings
from support.certificates import issue_files
from support.durations import SHORT_LEASE, SHORT_LEASE_S
from support.manual import ROOT, block
from support.program import Program, free_ports
from support.sidecars import ask
from support.tables import first_in_ci
from support.waiting import until

PAGE = "schedulers.md"
EXAMPLES = ROOT / "examples" / "python"
LEASE = "shop/mails"
ENDLESS_LEASE = "10m"
"""Longer than a test may take, so that only a release lets another process lead."""
TICKS_S = 2.0
"""A time in which the scheduler of every standby calls the job."""


def command(word: str) -> str:
    """Return the last line of the page's commands that contain ``word``."""
    return block(PAGE, "sh", word).splitlines()[-1]


@dataclass(frozen=True)
class Server:
    """A recipe. ``processes`` is the number of candidates in a replica, and ``path`` a page that it serves."""

    file: str
    text: str
    command: str
    processes: int = 2
    path: str = ""


FLASK = block(PAGE, "python", "import Flask")
SERVERS = {
    "gunicorn": Server("gunicorn_app.py", FLASK, command("--preload"), path="/"),
    "gevent": Server("gunicorn_app.py", FLASK, command("--preload") + " --worker-class gevent", path="/"),
    "django": Server("shop/jobs.py", block(PAGE, "python", "# shop/jobs.py"), command("shop.wsgi"), path="/"),
    "fastapi": Server("main.py", block(PAGE, "python", "# main.py"), command("main:app"), path="/docs"),
    "starlette": Server(
        "starlette_app.py", (EXAMPLES / "starlette_app.py").read_text(), "uvicorn starlette_app:app", 1, "/"
    ),
    "script": Server("reminders.py", block(PAGE, "python", "# reminders.py"), command("reminders.py"), 1),
}


def replace(text: str, old: str, new: str) -> str:
    assert text.count(old) == 1, old
    return text.replace(old, new)


def with_logged_job(text: str) -> str:
    """Make a recipe tick every second, and do the work of ``scheduled_job``."""
    work = "await scheduled_job.run_async" if "async def send_reminders" in text else "scheduled_job.run"
    text = replace(text, "  # before each act", f"; import scheduled_job; {work}(leader.lease)")
    return replace(text, '"*/5"', '"*"')


@dataclass(frozen=True)
class Job:
    """One call. Its lease was valid from ``began`` to ``valid_at``, and ``replica`` is its process group."""

    replica: int
    process: int
    term: int
    began: float
    valid_at: float
    state: str


class Project:
    """A folder with a recipe, its replicas and their quorum."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.hold, self.fail = folder / "hold", folder / "fail"
        self.replicas: dict[int, Program] = {}
        self.ports: list[int] = []
        self._stack = stack

    def make_quorum(self, size: int = 1, *options: str) -> None:
        self.quorum = LocalQuorum(self.folder / "quorum", size, options=options)
        self._stack.callback(self.quorum.stop)

    def start_quorum(self, duration: str, size: int = 1, *options: str, tls=None, lease: str = LEASE) -> None:
        self.make_quorum(size, *options)
        self.quorum.start()
        self.client = self._stack.enter_context(blocking.connect(self.quorum.endpoints, tls=tls))
        self.client.declare(lease, duration=duration)

    def launch(self, line: str) -> Program:
        """Start a command line of the page. Its Python programs run as modules, because they need not be on PATH."""
        python = shlex.quote(sys.executable)
        line = re.sub(r"(^|-- )(gunicorn|uvicorn|celery|leaderlease|django) ", rf"\1{python} -m \2 ", line)
        program = Program(line, self.folder / f"program-{len(list(self.folder.glob('program-*')))}.log")
        variables = {name: value for name, value in os.environ.items() if name != "POD_NAME"} | {
            "LEADERLEASE_ENDPOINTS": ",".join(self.quorum.endpoints),
            "PYTHONPATH": str(self.folder),
            "XDG_RUNTIME_DIR": ".",  # for Gunicorn's control socket
        }
        program.launch(shlex.split(re.sub("^python ", f"{python} ", line)), variables, self.folder)
        self._stack.callback(lambda: print(f"--- {program.name}\n{program.tail(40)}"))
        self._stack.callback(kill, program)
        return program

    def deploy(self, server: Server, text: str, replicas: int = 2) -> None:
        """Write ``text`` as the recipe's file, and start the replicas."""
        is_django = server is SERVERS["django"]
        if is_django:
            assert self.launch("django startproject shop .").exit_code() == 0
            with (self.folder / "shop" / "wsgi.py").open("a") as wsgi:
                wsgi.write(block(PAGE, "python", "shop/wsgi.py"))
        (self.folder / server.file).write_text(text)
        shutil.copy(scheduled_job.__file__, self.folder)
        if is_django:
            assert self.launch("python manage.py migrate").exit_code() == 0
            assert not getattr(self.client.get(LEASE), "term", 0), "migrate has led"
        self.ports = free_ports(replicas)
        for port in self.ports:
            listen = {"gunicorn": f" --bind 127.0.0.1:{port}", "uvicorn": f" --port {port}", "python": ""}
            replica = self.launch(server.command + listen[server.command.split()[0]])
            self.replicas[replica.process.pid] = replica

    def start_long_job(self, name: str, replicas: int = 2) -> Job:
        """Deploy a recipe. Return its first job, which runs until ``finish``, once all other processes stand by."""
        server = SERVERS[name]
        self.hold.touch()
        self.deploy(server, with_logged_job(server.text), replicas)
        job = until("a job runs", self.jobs)[0]
        self.wait_for_standbys(replicas * server.processes - 1)
        return job

    def wait_for_standbys(self, count: int, lease: str = LEASE) -> None:
        def standbys() -> set[str]:
            found = self.client.get(lease)
            return set(found.candidates) - {found.holder.name} if found and found.holder else set()

        until(f"{count} processes stand by", lambda: len(standbys()) == count, poll_s=0.1)

    def jobs(self) -> list[Job]:
        """Return all jobs, in the order in which they began."""
        log = self.folder / "jobs.log"
        found: dict[tuple[str, str], Job] = {}
        for line in log.read_text().split("\n")[:-1] if log.exists() else ():
            replica, process, term, began, now, state = line.split()
            earlier = found.get((process, began))
            valid_at = float(now) if state != "lost" else earlier.valid_at if earlier else float(began)
            found[process, began] = Job(int(replica), int(process), int(term), float(began), valid_at, state)
        return sorted(found.values(), key=lambda job: job.began)

    def latest(self, job: Job) -> Job:
        return next(one for one in self.jobs() if (one.process, one.began) == (job.process, job.began))

    def finish(self, job: Job, after_s: float) -> None:
        """Let the job work for ``after_s`` more under a valid lease, and then end."""
        end = self.latest(job).valid_at + after_s
        until("the job works on", lambda: (now := self.latest(job)).valid_at > end or now.state != "running")
        assert self.jobs()[-1].began == job.began, "another job has begun"
        self.hold.unlink()
        assert self.outcome(job) == "finished"

    def outcome(self, job: Job) -> str:
        until("the job ends", lambda: self.latest(job).state != "running")
        return self.latest(job).state

    def next_job(self, after: Job, is_wanted=lambda _: True) -> Job:
        """Wait for a later job that finishes."""

        def later() -> list[Job]:
            return [
                job for job in self.jobs() if job.began > after.began and job.state == "finished" and is_wanted(job)
            ]

        return until("a job runs again", later)[0]

    def check(self) -> None:
        """Check that no two jobs overlapped under valid leases, that terms rose, and that each had one process."""
        for earlier, later in itertools.pairwise(self.jobs()):
            assert earlier.valid_at < later.began, (earlier, later)
            assert earlier.term < later.term or (earlier.term, earlier.process) == (later.term, later.process)

    def check_serves(self, name: str) -> None:
        """Check that every replica answers a request."""

        def status(port: int) -> int | None:
            with suppress(ConnectionError):
                return ask(port, "GET", SERVERS[name].path).status

        for port in self.ports if SERVERS[name].path else ():
            assert until("the replica listens", lambda port=port: status(port)) == 200


def kill(program: Program) -> None:
    """Kill a program with its workers, as the end of a container does."""
    with suppress(ProcessLookupError):
        os.killpg(program.process.pid, signal.SIGKILL)
    program.kill()


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    with ExitStack() as stack:
        made = Project(tmp_path, stack)
        yield made
    made.check()


def test_page_quotes_the_gunicorn_example_and_its_command() -> None:
    assert (EXAMPLES / "gunicorn_app.py").read_text() == FLASK
    assert SERVERS["gunicorn"].command in FLASK


@pytest.mark.slow
@pytest.mark.parametrize("name", SERVERS)
def test_unchanged_recipe_runs_its_job_and_serves(project: Project, name: str) -> None:
    project.start_quorum(ENDLESS_LEASE)
    project.deploy(SERVERS[name], SERVERS[name].text, replicas=1)
    (replica,) = project.replicas.values()
    until("the job runs", lambda: "sending reminders under term 1" in replica.output)
    project.check_serves(name)
    replica.stop()
    assert project.client.try_acquire(LEASE, "next"), "the lease was not released"
    assert "Traceback" not in replica.output


@pytest.mark.parametrize("name", first_in_ci(SERVERS))
def test_sigterm_lets_the_job_finish_and_another_replica_continues(project: Project, name: str) -> None:
    project.start_quorum(ENDLESS_LEASE)
    job = project.start_long_job(name)
    project.replicas[job.replica].signal(signal.SIGTERM)
    project.finish(job, after_s=TICKS_S)
    project.next_job(job, lambda later: later.replica != job.replica)
    assert project.replicas[job.replica].exit_code() in (0, -signal.SIGTERM)  # uvicorn raises the signal again


@pytest.mark.slow
@pytest.mark.parametrize("name", SERVERS)
def test_transfer_waits_for_a_job_of_twice_the_duration(project: Project, name: str) -> None:
    project.start_quorum(SHORT_LEASE)
    job = project.start_long_job(name)
    project.client.step_down(LEASE, term=job.term)
    project.check_serves(name)
    project.finish(job, after_s=2 * SHORT_LEASE_S)
    assert project.next_job(job).process != job.process


@pytest.mark.slow
def test_reload_lets_the_job_finish_and_a_new_worker_continues(project: Project) -> None:
    project.start_quorum(ENDLESS_LEASE)
    job = project.start_long_job("gunicorn", replicas=1)
    old = set(project.client.get(LEASE).candidates)
    project.replicas[job.replica].signal(signal.SIGHUP)
    until("the new workers stand by", lambda: len(set(project.client.get(LEASE).candidates) - old) == 2, poll_s=0.1)
    project.finish(job, after_s=TICKS_S)
    assert not any(name.endswith(f"-{project.next_job(job).process}") for name in old)
    assert project.next_job(job).process != job.process


@pytest.mark.slow
def test_another_replica_continues_after_sigkill(project: Project) -> None:
    project.start_quorum(SHORT_LEASE)
    job = project.start_long_job("fastapi")
    kill(project.replicas[job.replica])
    project.hold.unlink()
    project.next_job(job, lambda later: later.replica != job.replica)


@pytest.mark.slow
def test_leader_stays_when_its_job_raises(project: Project) -> None:
    project.start_quorum(ENDLESS_LEASE)
    job = project.start_long_job("django")
    project.fail.touch()
    project.hold.unlink()
    assert project.outcome(job) == "failed"
    until("the error is logged", lambda: scheduled_job.FAILURE in project.replicas[job.replica].output)
    project.fail.unlink()
    assert project.next_job(job).term == job.term


@pytest.mark.slow
def test_replicas_serve_and_say_why_no_job_runs_until_a_late_quorum_starts(project: Project) -> None:
    project.make_quorum()
    project.deploy(SERVERS["gevent"], with_logged_job(FLASK))
    for replica in project.replicas.values():
        until("it names the node", lambda replica=replica: project.quorum.endpoints[0] in replica.output)
    project.check_serves("gevent")
    assert project.jobs() == []
    project.quorum.start()
    until("a job runs", lambda: any(job.state == "finished" for job in project.jobs()))


@pytest.mark.slow
def test_job_stops_without_a_majority_and_runs_again_with_one(project: Project) -> None:
    project.start_quorum(SHORT_LEASE, 3)
    job = project.start_long_job("starlette")
    for node in project.quorum.nodes[1:]:
        project.quorum.kill(node)
    assert project.outcome(job) == "lost"
    project.check_serves("starlette")
    project.hold.unlink()
    for node in project.quorum.nodes[1:]:
        project.quorum.start_node(node)
    assert project.next_job(job).term > job.term


@pytest.mark.slow
def test_job_and_leader_continue_when_their_node_is_killed(project: Project) -> None:
    project.start_quorum(SHORT_LEASE, 3)
    job = project.start_long_job("script")
    project.quorum.kill(project.quorum.nodes[0])  # Clients use the first endpoint that answers.
    project.finish(job, after_s=2 * SHORT_LEASE_S)
    assert project.next_job(job).term == job.term


@pytest.mark.slow
@pytest.mark.parametrize("name", ["gunicorn", "gevent"])
def test_jobs_run_and_hand_over_with_tls(project: Project, name: str) -> None:
    files = cert, key, ca = tuple(map(str, issue_files(trustme.CA(), project.folder / "tls")))
    options = ("--tls-cert", cert, "--tls-key", key, "--tls-ca", ca, "--tls-client-auth")
    project.start_quorum(ENDLESS_LEASE, 1, *options, tls=files)
    project.deploy(SERVERS[name], replace(with_logged_job(FLASK), f'"{LEASE}"', f'"{LEASE}", tls={files}'))
    job = until("a job runs", project.jobs)[0]
    project.wait_for_standbys(3)
    project.client.step_down(LEASE, term=job.term)
    project.next_job(job, lambda later: later.process != job.process)


@pytest.mark.slow
def test_misspelt_name_is_reported_at_each_tick_until_it_is_declared(project: Project) -> None:
    project.start_quorum(ENDLESS_LEASE, 1, "--no-auto-declare")
    project.deploy(SERVERS["script"], replace(with_logged_job(SERVERS["script"].text), LEASE, "shop/male"), replicas=1)
    (replica,) = project.replicas.values()
    until("two ticks fail", lambda: replica.output.count("LeaseRefused: ") >= 2)
    project.client.declare("shop/male", duration=ENDLESS_LEASE)
    until("a job runs", project.jobs)


@pytest.mark.slow
def test_one_celery_beat_sends_at_a_time_through_a_transfer_and_sigterm(project: Project) -> None:
    """A task logs the process that sent it. The one worker runs the tasks in the order in which they were sent."""
    project.start_quorum(ENDLESS_LEASE, lease="shop/beat")
    write_celery_settings(project.folder)
    (project.folder / "tasks.py").write_text(replace(block(PAGE, "python", "# tasks.py"), "5.0", "0.5"))
    worker = project.launch(command("tasks worker") + " --pool solo")
    # Each replica has its own disk.
    beats = [project.launch(f"{command('tasks beat')} --schedule beat-{number}") for number in range(2)]

    def senders() -> list[str]:
        return [sender for sender, _ in itertools.groupby(re.findall(r"gen(\d+)@", worker.output))]

    until("a beat sends", senders)
    project.wait_for_standbys(1, "shop/beat")
    project.client.step_down("shop/beat")
    until("the other beat sends", lambda: len(senders()) >= 2)
    project.wait_for_standbys(1, "shop/beat")
    assert next(beat for beat in beats if "term 2" in beat.output).stop() == 0
    until("the first replica sends again", lambda: len(senders()) >= 3)
    assert len(senders()) == len(set(senders())) == 3
