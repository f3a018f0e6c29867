"""A new project that runs a recipe of docs/schedulers.md under its real server, and the log of its jobs."""

import itertools
import os
import shlex
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from leaderlease import blocking
from support import scheduled_job
from support.brokers import write_celery_settings
from support.prerequisites import require
from support.processes import Quorum
from support.program import Program, free_ports
from support.sidecars import ask
from support.waiting import until

PAGE = "schedulers.md"
ENDLESS_LEASE = "10m"
"""Longer than a test may take, so that only a release lets another process lead."""
LISTEN = {
    "flask": " --port {port}",
    "gunicorn": " --bind 127.0.0.1:{port}",
    "hypercorn": " --bind 127.0.0.1:{port}",
    "uvicorn": " --port {port}",
    "uwsgi": " --http-socket 127.0.0.1:{port}",
}
SHIFT_CLOCK = """
import os, time

if "CLOCK_AHEAD_S" in os.environ:
    import time_machine

    time_machine.travel(time.time() + float(os.environ["CLOCK_AHEAD_S"])).start()
    time.time()  # The clock runs from its first reading.
"""
"""Each Python process of a replica imports this. libfaketime would make ``time.sleep`` fail."""


@dataclass(frozen=True)
class Server:
    """A recipe.

    Attributes:
        processes: How many processes of a replica compete for the lease.
        path: A page that it serves, with ``status``.
        wsgi: For Django, the end of ``wsgi.py``.
        others: The text of each further file.
        has_waiting_calls: Whether the other processes wait in the queue of the lease while a job runs.
        is_interrupted: Whether SIGTERM need not let its job finish.
    """

    file: str
    text: str
    command: str
    processes: int = 2
    path: str = ""
    status: int = 200
    wsgi: str = ""
    others: dict[str, str] = field(default_factory=dict)
    has_waiting_calls: bool = False
    is_interrupted: bool = False


def replace(text: str, old: str, new: str) -> str:
    assert text.count(old) == 1, old
    return text.replace(old, new)


@dataclass(frozen=True)
class Job:
    """One call. Its lease was valid from ``began`` to ``valid_at``, and ``replica`` is its session."""

    replica: int
    process: int
    term: int
    period: int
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
        self.variables: dict[str, str] = {}
        self._stack = stack

    def make_quorum(self, size: int = 1, *options: str) -> None:
        self.quorum = Quorum(self.folder / "quorum", size, options=options)
        self.variables["LEADERLEASE_ENDPOINTS"] = ",".join(self.quorum.endpoints)
        self._stack.callback(self.quorum.stop)

    def start_quorum(self, lease: str, duration: str, size: int = 1, *options: str, tls=None) -> None:
        """Start a quorum, and declare the lease of the job, or the set if ``lease`` is a key."""
        self.make_quorum(size, *options)
        self.quorum.start()
        self.lease = lease
        self.client = self._stack.enter_context(blocking.connect(self.quorum.endpoints, tls=tls))
        namespace, name, *key = lease.split("/")
        self.client.declare(f"{namespace}/{name}", duration=duration, keys=bool(key))

    def start_redis(self) -> None:
        require(shutil.which("redis-server"), "no Redis (Debian: redis-server)")
        (port,) = free_ports(1)
        redis = self.launch(f"redis-server --bind 127.0.0.1 --port {port} --save ''")
        until("Redis listens", lambda: "Ready to accept" in redis.output)
        self.variables["REDIS_URL"] = f"redis://127.0.0.1:{port}"

    def launch(self, line: str, clock_s: float = 0.0) -> Program:
        """Start a command line of the page, with a wall clock that is ``clock_s`` ahead."""
        program = Program(line, self.folder / f"program-{len(list(self.folder.glob('program-*')))}.log")
        variables = {name: value for name, value in os.environ.items() if name != "POD_NAME"} | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(self.folder),
            "PYTHONUNBUFFERED": "1",
            "TZ": "UTC",
            "XDG_RUNTIME_DIR": ".",  # for Gunicorn's control socket
            **self.variables,
        }
        if clock_s:
            (self.folder / "sitecustomize.py").write_text(SHIFT_CLOCK)
            variables["CLOCK_AHEAD_S"] = str(clock_s)
        program.launch(shlex.split(line), variables, self.folder)
        self._stack.callback(lambda: print(f"--- {program.name}\n{program.tail(40)}"))
        self._stack.callback(kill, program)
        return program

    def write(self, server: Server, text: str) -> None:
        """Write ``text`` as the recipe's file, and prepare what the recipe needs."""
        if server.wsgi:
            assert self.launch("django-admin startproject shop .").exit_code() == 0
            with (self.folder / "shop" / "wsgi.py").open("a") as wsgi:
                wsgi.write(server.wsgi)
        for file, content in {server.file: text, **server.others}.items():
            (self.folder / file).write_text(content)
        shutil.copy(scheduled_job.__file__, self.folder)
        if server.wsgi:
            assert self.launch("python manage.py migrate").exit_code() == 0
            assert not getattr(self.client.get(self.lease), "term", 0), "migrate has led"
        if "REDIS_URL" in text:
            self.start_redis()
        if "celeryconfig" in text:  # Celery and arq accept no common version of the client for Redis.
            write_celery_settings(self.folder)

    def add_replica(self, server: Server, clock_s: float = 0.0, prefix: str = "") -> Program:
        (port,) = free_ports(1)
        self.ports.append(port)
        line = server.command.replace("--http-socket :8000 ", "") + LISTEN.get(server.command.split()[0], "")
        replica = self.launch(prefix + line.format(port=port), clock_s)
        self.replicas[replica.process.pid] = replica
        return replica

    def deploy(self, server: Server, text: str, replicas: int = 2) -> None:
        """Write ``text`` as the recipe's file, and start the replicas."""
        self.write(server, text)
        for _ in range(replicas):
            self.add_replica(server)

    def wait_for_standbys(self, count: int) -> None:
        def standbys() -> set[str]:
            found = self.client.get(self.lease)
            return set(found.candidates) - {found.holder.name} if found and found.holder else set()

        until(f"{count} processes stand by", lambda: len(standbys()) == count, poll_s=0.1)

    def jobs(self) -> list[Job]:
        """Return all jobs, in the order in which they began."""
        log = self.folder / "jobs.log"
        found: dict[tuple[str, str], Job] = {}
        for line in log.read_text().split("\n")[:-1] if log.exists() else ():
            replica, process, term, period, began, now, state = line.split()
            earlier = found.get((process, began))
            valid_at = float(now) if state != "lost" else earlier.valid_at if earlier else float(began)
            found[process, began] = Job(
                replica=int(replica),
                process=int(process),
                term=int(term),
                period=int(period),
                began=float(began),
                valid_at=valid_at,
                state=state,
            )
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

    def check_serves(self, server: Server) -> None:
        """Check that every replica answers a request."""

        def status(port: int) -> int | None:
            with suppress(ConnectionError):
                return ask(port, "GET", server.path).status

        for port in self.ports if server.path else ():
            assert until("the replica listens", lambda port=port: status(port)) == server.status


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    with ExitStack() as stack:
        made = Project(tmp_path, stack)
        yield made
    made.check()


def kill(program: Program) -> None:
    """Kill a program with its workers, as the end of a container does."""
    with suppress(ProcessLookupError):
        os.killpg(program.process.pid, signal.SIGKILL)
    program.kill()
