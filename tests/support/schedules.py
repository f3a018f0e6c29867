"""Runs a recipe for scheduled jobs on two replicas whose clocks differ, and judges it by the logs of its jobs."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

from support.prerequisites import require
from support.program import Program
from support.projects import ENDLESS_LEASE, Job, Project, Server, kill, replace
from support.waiting import PATIENCE_S, until

JOB = "default/jobs/report"
NIGHTLY = '"30 2 * * *"'
START_S = 15
"""How long before its nightly tick an unchanged recipe is started."""
ALONE = f"unshare --pid --fork --kill-child {'' if os.geteuid() == 0 else '--user --map-root-user '}"
"""Makes a command process 1, which gets only the signals that it handles."""
SKEW_S = 3.0
"""How far the clock of the second replica is behind that of the first."""
PERIOD_S = 20
"""Long enough for the skew, and for a short lease to expire."""
SHUTDOWN_S = 2.0
"""How long a job works on after SIGTERM."""


def command(page: Path, start: str) -> str:
    """Return the only command of a page that begins with ``start``, from a code block or from a sentence."""
    (found,) = re.findall(rf"(?:^|`)({re.escape(start)}[^`\n]*)", page.read_text(), re.MULTILINE)
    return found


def with_period(text: str, period_s: int) -> str:
    """Make a nightly recipe tick once in each period of ``period_s``. Below a minute, that needs a length."""
    period = '"* * * * *"' if period_s == 60 else f'"{period_s}s"'
    seconds = range(0, 60, period_s)
    daily = 'schedule.every().day.at("02:30", "Europe/Berlin").do(call, send_report)\n'
    ticks = {
        "CronTrigger.from_crontab(WHEN, ZONE)": f'CronTrigger(second="{",".join(map(str, seconds))}")',
        daily: "".join(f'schedule.every().minute.at(":{second:02}").do(call, send_report)\n' for second in seconds),
        'minute="30", hour="2"': 'minute="*"',
        "hour=2, minute=30": f"second={set(seconds)}",
        " --timezone Europe/Berlin": "",
        "PERIOD_S": str(period_s),
    }
    for old, new in ticks.items():
        text = text.replace(old, new)
    return re.sub(r", timezone=[^)]+", "", replace(text, NIGHTLY, period))


def with_logged_job(text: str, period_s: int) -> str:
    """Like ``with_period``, and make the job do the work of ``scheduled_job``."""
    text = with_period(text, period_s)
    if "--once-per" in text:
        return replace(replace(text, "/usr/local/bin/backup", "python -m scheduled_job"), "/backup", "/report")
    head = re.search(r"(?:once_per|@jobs\.every)\(.*\n(async )?def .*\n", text)
    work = "await scheduled_job.run_async" if head[1] else "scheduled_job.run"
    return replace(text, head[0], f"{head[0]}    import scheduled_job; {work}(leaderlease.current_run())\n")


def nightly_tick(server: Server) -> datetime:
    """Return a tick of an unchanged recipe. It is in the past, because nodes refuse a period in the future."""
    return datetime(2025, 7, 15, 2, 30, tzinfo=ZoneInfo("UTC" if _is_huey(server) else "Europe/Berlin"))


def clock_before_nightly_tick(server: Server) -> float:
    """Return the offset of a clock with which a recipe soon ticks."""
    return nightly_tick(server).timestamp() - time.time() - (0 if _is_huey(server) else START_S)


def _is_huey(server: Server) -> bool:
    """Huey counts in UTC, and looks at its crontab when it starts."""
    return "huey" in server.command


def clock_at(second: int, period_s: int) -> float:
    """Return the offset of a clock that shows this second of the present period."""
    return second - time.time() % period_s


@dataclass
class Schedule:
    """Two replicas whose clocks differ, and whose job has succeeded once. The next period is for the fault."""

    project: Project
    server: Server
    period_s: int
    clocks: dict[int, float]
    period: int = 0

    @classmethod
    def start(cls, project: Project, server: Server, period_s: int = PERIOD_S, text: Callable[[str], str] = str):
        if server.command.startswith(("celery", "huey")):  # Their crontabs have no seconds.
            period_s = 60
        project.write(server, text(with_logged_job(server.text, period_s)))
        self = cls(project, server, period_s, {})
        # This only saves time. Huey ticks at its start, and the others at the beginning of a period.
        clock_s = clock_at(5 if _is_huey(server) else period_s - 8, period_s)
        self.add_replica(clock_s)
        self.add_replica(clock_s - SKEW_S)
        self.period = self.until("the job succeeds", self.successes)[0].period + period_s
        until("its result is recorded", lambda: not project.client.get(JOB).holder)
        return self

    def add_replica(self, clock_s: float) -> None:
        self.clocks[self.project.add_replica(self.server, clock_s).process.pid] = clock_s

    def until(self, what: str, look):
        return until(what, look, timeout_s=self.period_s + PATIENCE_S, poll_s=0.1)

    def successes(self) -> list[Job]:
        return [job for job in self.project.jobs() if job.state == "finished"]

    def starts(self) -> list[Job]:
        return [job for job in self.project.jobs() if job.period == self.period]

    def wait_until_tick_is_near(self) -> None:
        self.until("the tick is near", lambda: time.time() + max(self.clocks.values()) > self.period - SKEW_S)

    def hold_job(self) -> Job:
        """Return the job of the period, which runs until the test removes ``hold``, once the other calls wait."""
        self.project.hold.touch()
        job = self.until("the job starts", self.starts)[0]
        if self.server.has_waiting_calls:
            self.project.wait_for_standbys(2 * self.server.processes - 1)
        return job

    def work_on(self, job: Job) -> None:
        """Wait until the job has worked for a while, or another call has taken over."""
        end = self.project.latest(job).valid_at + SHUTDOWN_S
        self.until("a job works", lambda: self.starts()[-1].valid_at > end)

    def end_period(self) -> list[Job]:
        """Let the job of the period succeed, and return its starts."""
        self.project.hold.unlink(missing_ok=True)
        self.until("the job succeeds", lambda: self.successes()[-1].period >= self.period)
        starts = self.starts()
        self.period += self.period_s
        return starts

    def check(self, may_repeat: int | None = None) -> None:
        """Wait for one more period. Check that each had one success; ``may_repeat`` can have two."""
        self.end_period()
        periods = [job.period for job in self.successes()]
        if periods.count(may_repeat) == 2:
            periods.remove(may_repeat)
        assert periods == list(range(periods[0], periods[-1] + 1, self.period_s))

    def lose_majority(self) -> None:
        for node in self.project.quorum.nodes[1:]:
            node.kill()

    def restore_majority(self) -> None:
        for node in self.project.quorum.nodes[1:]:
            self.project.quorum.launch(node)


def terminate(server: Server, replica: Program) -> None:
    if server.command.startswith(("python cron", "flask")):
        # These pass no signal on. A host or a terminal signals every process.
        os.killpg(replica.process.pid, signal.SIGTERM)
    else:
        replica.signal(signal.SIGTERM)


def start_as_process_1(project: Project, server: Server, clock_s: float = 0.0) -> Program:
    require(not subprocess.run([*ALONE.split(), "true"], capture_output=True).returncode, "no process namespaces")
    return project.add_replica(server, clock_s, ALONE)


def terminate_process_1(replica: Program) -> None:
    """Send SIGTERM as a container's runtime does: from outside, and only to process 1."""
    (child,) = Path(f"/proc/{replica.process.pid}/task/{replica.process.pid}/children").read_text().split()
    assert re.search(r"^NSpid:.*\t1$", Path(f"/proc/{child}/status").read_text(), re.MULTILINE)
    os.kill(int(child), signal.SIGTERM)


def output(project: Project) -> str:
    return "".join(replica.output for replica in project.replicas.values())


def check_unchanged(project: Project, server: Server, *, printed: object) -> None:
    """Check that a recipe prints its nightly tick in this form, serves, and obeys SIGTERM as process 1."""
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(server, server.text)
    replica = start_as_process_1(project, server, clock_before_nightly_tick(server))
    until("the job runs", lambda: f"sending the report of {printed}" in replica.output)
    until("the lease is released", lambda: not project.client.get(JOB).holder)
    project.check_serves(server)
    assert "Traceback" not in replica.output
    terminate_process_1(replica)
    assert replica.exit_code() == 0


def check_takeover(project: Project, server: Server) -> None:
    """Kill a replica during its job."""
    schedule = Schedule.start(project, server)
    job = schedule.hold_job()
    kill(project.replicas[job.replica])
    schedule.until("another process takes over", lambda: schedule.starts()[1:])
    assert schedule.end_period()[-1].replica != job.replica
    schedule.check()


def check_rollout(project: Project, server: Server) -> None:
    """Replace one replica during its job. The other ends during the job of the next period."""
    schedule = Schedule.start(project, server)
    job = schedule.hold_job()
    (other,) = set(project.replicas) - {job.replica}
    schedule.add_replica(schedule.clocks[job.replica])
    for old in (job.replica, other):
        terminate(server, project.replicas[old])
        schedule.work_on(job)
        starts = schedule.end_period()
        assert server.is_interrupted or len(starts) == 1
        project.replicas[old].exit_code()
        if old != other:
            job = schedule.hold_job()
    schedule.check()
