"""The recipes of docs/schedulers.md, each in a new project with its real server, judged by the logs of its jobs."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
import trustme

from support import messages, scheduled_job
from support.certificates import issue_files
from support.durations import SHORT_LEASE
from support.manual import DOCS, ROOT, block
from support.prerequisites import require
from support.program import Program, free_ports
from support.projects import ENDLESS_LEASE, PAGE, Job, Project, Server, kill, replace
from support.tables import first_in_ci
from support.waiting import PATIENCE_S, until

EXAMPLES = ROOT / "examples" / "python"
JOB = "default/jobs/report"
NIGHTLY = '"30 2 * * *"'
TRIGGER = "CronTrigger.from_crontab(WHEN, ZONE)"
START_S = 15
"""How long before its nightly tick an unchanged recipe is started."""
ALONE = f"unshare --pid --fork --kill-child {'' if os.geteuid() == 0 else '--user --map-root-user '}"
"""Makes a command process 1, which gets only the signals that it handles."""
SKEW_S = 3.0
"""How far the clock of the second replica is behind that of the first."""
PERIOD_S = 20
"""Long enough for the skew, and for a short lease to expire."""
OUTAGE_PERIOD_S = 30
"""Long enough for nodes to restart, too."""
SHUTDOWN_S = 2.0
"""How long a job works on after SIGTERM."""


def command(start: str) -> str:
    """Return the only command of the page that begins with ``start``, from a code block or from a sentence."""
    (found,) = re.findall(rf"(?:^|`)({re.escape(start)}[^`\n]*)", (DOCS / PAGE).read_text(), re.MULTILINE)
    return found


def recipe(file: str, line: str, **details) -> Server:
    return Server(file, block(PAGE, "python", f"# {file}\n"), line, **details)


def example(file: str, line: str, **details) -> Server:
    text = (EXAMPLES / file).read_text()
    assert line.removesuffix(" --worker-class gevent") in text
    return Server(file, text, line, path="/", **details)


SCRIPT = recipe("jobs.py", command("python jobs.py"), processes=1)


def jobs_with(scheduler: str) -> str:
    """Return the first recipe with another class of scheduler, from the module that the page names for it."""
    (module,) = re.findall(rf"`{scheduler}` from `([\w.]+)`", (DOCS / PAGE).read_text())
    return replace(SCRIPT.text, "apscheduler.schedulers.blocking", module).replace("BlockingScheduler", scheduler)


def django(line: str) -> Server:
    query = "    django.db.close_old_connections()\n    django.contrib.auth.get_user_model().objects.count()\n"
    text = replace(jobs_with("BackgroundScheduler"), "def send_report():\n", f"def send_report():\n{query}")
    text = f"import django.contrib.auth, django.db\n{text}"
    return Server("jobs.py", text, line, path="/", wsgi=block(PAGE, "python", "shop/wsgi.py"))


def flask(line: str, processes: int = 2) -> Server:
    line, others = line.replace("shop.wsgi", "app:app"), {"app.py": block(PAGE, "python", "# app.py\n")}
    text = jobs_with("BackgroundScheduler")
    return Server("jobs.py", text, line, processes=processes, path="/", status=404, others=others)


def fastapi(line: str) -> Server:
    text = replace(jobs_with("AsyncIOScheduler"), "def send_report", "async def send_report")
    return Server("jobs.py", text, line, path="/docs", others={"main.py": block(PAGE, "python", "# main.py\n")})


CRON_LINE = block(PAGE, "crontab").partition(" root ")[2].strip()
CRON = f"""
import shlex, subprocess, time

while True:
    time.sleep(PERIOD_S - time.time() % PERIOD_S)
    subprocess.Popen(shlex.split({CRON_LINE!r}))
"""
"""Stands in for the cron daemon of a host."""
PRELOAD = "gunicorn --preload --workers 2 --config python:gunicorn_app gunicorn_app:app"
SERVERS = {
    "script": SCRIPT,
    "django-gunicorn": django(command("gunicorn ")),
    "django-uwsgi": django(command("uwsgi ")),
    "flask-gunicorn": flask(command("gunicorn ")),
    "flask-uwsgi": flask(command("uwsgi ")),
    "flask-hypercorn": flask(command("hypercorn ")),
    "flask-reloader": flask(command("flask run"), processes=1),
    "preload": example("gunicorn_app.py", PRELOAD),
    "gevent": example("gunicorn_app.py", f"{PRELOAD} --worker-class gevent"),
    "fastapi": fastapi(command("uvicorn ")),
    "starlette": example("starlette_app.py", "uvicorn starlette_app:app", processes=1),
    "schedule": recipe("loop.py", "python loop.py", processes=1),
    "celery": recipe("tasks.py", command("celery --app tasks worker"), processes=1),
    "huey": recipe("queued.py", command("huey_consumer "), processes=1),
    "arq": recipe("worker.py", command("arq worker"), processes=1),
    "cron": Server("cron.py", CRON, "python cron.py", processes=1),
}
BY_MINUTE = ("celery", "huey")
"""Their crontabs have no seconds."""
QUEUES = ("celery", "arq")
"""One of their workers can take the ticks of both replicas, so the other may have no call that waits."""
INTERRUPTED = ("flask-reloader", "fastapi", "starlette", "schedule", "cron")
"""SIGTERM need not let their job finish."""


def with_period(text: str, period_s: int) -> str:
    """Make a nightly recipe tick once in each period of ``period_s``. Below a minute, that needs a length."""
    period = '"* * * * *"' if period_s == 60 else f'"{period_s}s"'
    if text == CRON:
        text = replace(text, f"{NIGHTLY} --timezone Europe/Berlin", period)
        return text.replace("PERIOD_S", str(period_s))
    seconds = range(0, 60, period_s)
    daily = 'schedule.every().day.at("02:30", "Europe/Berlin").do(call, send_report)\n'
    ticks = {
        TRIGGER: f'CronTrigger(second="{",".join(map(str, seconds))}")',
        daily: "".join(f'schedule.every().minute.at(":{second:02}").do(call, send_report)\n' for second in seconds),
        'minute="30", hour="2"': 'minute="*"',
        "hour=2, minute=30": f"second={set(seconds)}",
    }
    for old, new in ticks.items():
        text = text.replace(old, new)
    return re.sub(r", timezone=[^)]+", "", replace(text, NIGHTLY, period))


def with_logged_job(text: str, period_s: int) -> str:
    """Like ``with_period``, and make the function below ``once_per`` do the work of ``scheduled_job``."""
    if text == CRON:
        text = replace(with_period(text, period_s), "/usr/local/bin/backup", "python -m scheduled_job")
        return replace(text, "./jobs/backup", "./jobs/report")
    text = with_period(text, period_s)
    head = re.search(r"once_per\(.*\n(async )?def .*\n", text)
    work = "await scheduled_job.run_async" if head[1] else "scheduled_job.run"
    return replace(text, head[0], f"{head[0]}    import scheduled_job; {work}(leaderlease.current_run())\n")


def nightly_tick(name: str) -> int:
    """Return a tick of an unchanged recipe. It is in the past, because nodes refuse a period in the future."""
    return int(datetime(2025, 7, 15, 2, 30, tzinfo=UTC if name == "huey" else ZoneInfo("Europe/Berlin")).timestamp())


def clock_before_nightly_tick(name: str) -> float:
    """Return the offset of a clock with which a recipe soon ticks. Huey looks at its crontab when it starts."""
    return nightly_tick(name) - time.time() - (0 if name == "huey" else START_S)


def clock_at(second: int, period_s: int) -> float:
    """Return the offset of a clock that shows this second of the present period."""
    return second - time.time() % period_s


@dataclass
class Schedule:
    """Two replicas whose clocks differ, and whose job has succeeded once. The next period is for the fault."""

    project: Project
    name: str
    period_s: int
    clocks: dict[int, float]
    period: int = 0

    @classmethod
    def start(cls, project: Project, name: str, period_s: int = PERIOD_S, text: Callable[[str], str] = str):
        period_s = 60 if name in BY_MINUTE else period_s
        project.write(SERVERS[name], text(with_logged_job(SERVERS[name].text, period_s)))
        self = cls(project, name, period_s, {})
        # This only saves time. Huey ticks at its start, and the others at the beginning of a period.
        clock_s = clock_at(5 if name == "huey" else period_s - 8, period_s)
        self.add_replica(clock_s)
        self.add_replica(clock_s - SKEW_S)
        self.period = self.until("the job succeeds", self.successes)[0].period + period_s
        until("its result is recorded", lambda: not project.client.get(JOB).holder)
        return self

    def add_replica(self, clock_s: float) -> None:
        self.clocks[self.project.add_replica(SERVERS[self.name], clock_s).process.pid] = clock_s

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
        if self.name not in QUEUES:
            self.project.wait_for_standbys(2 * SERVERS[self.name].processes - 1)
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
            self.project.quorum.kill(node)

    def restore_majority(self) -> None:
        for node in self.project.quorum.nodes[1:]:
            self.project.quorum.start_node(node)


def is_stopped(project: Project, job: Job) -> bool:
    """Return whether the job has noticed its loss, or ``leaderlease run`` has ended it."""
    return project.latest(job).state == "lost" or not Path(f"/proc/{job.process}").exists()


def terminate(name: str, replica: Program) -> None:
    if name in ("cron", "flask-reloader"):  # These pass no signal on. A host or a terminal signals every process.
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


def with_first_recipe(word: str, helpers: str) -> str:
    """Return the first recipe with the block that has ``word``, and with the functions that this block calls."""
    return replace(SCRIPT.text, "if __name__", f"{helpers}\n{block(PAGE, 'python', word)}\nif __name__")


def output(project: Project) -> str:
    return "".join(replica.output for replica in project.replicas.values())


@pytest.mark.slow
def test_first_recipe_runs_against_dev_without_a_declaration(project: Project) -> None:
    (port,) = free_ports(1)
    dev = project.launch(f"leaderlease dev --nodes 1 --port {port}")
    until("the quorum runs", lambda: messages.DEV_IS_READY in dev.output)
    project.variables["LEADERLEASE_ENDPOINTS"] = f"127.0.0.1:{port}"
    project.write(SCRIPT, replace(SCRIPT.text, NIGHTLY, '"* * * * *"'))
    clock_s = clock_at(50, 60)
    for _ in range(2):
        project.add_replica(SCRIPT, clock_s)

    def periods() -> list[str]:
        return re.findall(r"report of (\d+)", output(project))

    until("two reports are sent", lambda: len(periods()) >= 2, timeout_s=3 * PATIENCE_S)
    assert len(set(sent := periods())) == len(sent)
    assert dev.stop() == 0


def test_first_recipe_as_process_1_finishes_its_job_and_exits_at_sigterm(project: Project) -> None:
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(SCRIPT, with_logged_job(SCRIPT.text, 2))
    project.hold.touch()
    replica = start_as_process_1(project, SCRIPT)
    (job,) = until("the job starts", project.jobs)
    terminate_process_1(replica)
    project.finish(job, after_s=0.5)
    assert replica.exit_code() == 0
    assert not project.client.get(JOB).holder


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in SERVERS if name != "cron"])
def test_unchanged_recipe_runs_its_job_serves_and_obeys_sigterm_as_process_1(project: Project, name: str) -> None:
    server = SERVERS[name]
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(server, server.text)
    replica = start_as_process_1(project, server, clock_before_nightly_tick(name))
    until("the job runs", lambda: f"sending the report of {nightly_tick(name)}" in replica.output)
    until("the lease is released", lambda: not project.client.get(JOB).holder)
    project.check_serves(server)
    assert "Traceback" not in replica.output
    terminate_process_1(replica)
    assert replica.exit_code() == 0


@pytest.mark.slow
def test_unchanged_cron_line_runs_its_command_once_for_a_tick(project: Project) -> None:
    project.start_quorum(JOB, ENDLESS_LEASE)
    tick = nightly_tick("cron")
    line = replace(CRON_LINE, "/usr/local/bin/backup", "printenv LEASE_PERIOD")
    hosts = [project.launch(line, tick + late_s - time.time()) for late_s in (0, 30)]
    assert [host.exit_code() for host in hosts] == [0, 0]
    assert sum(str(tick) in host.output for host in hosts) == 1


@pytest.mark.slow
def test_each_tenant_gets_one_run_although_one_fails_and_the_list_shows_it(project: Project) -> None:
    helpers = (
        "def tenant_ids(): return range(20)\n"
        "def copy_data(tenant): print(f'copying {tenant}.'); assert tenant != 3, 'no such database'\n"
    )
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(SCRIPT, with_first_recipe("{tenant}", helpers))
    clock_s = clock_before_nightly_tick("script")
    replicas = [project.add_replica(SCRIPT, clock_s) for _ in range(2)]
    until("the last tenant is served", lambda: "copying 19." in output(project))
    assert [replica.stop() for replica in replicas] == [0, 0]
    assert sorted(map(int, re.findall(r"copying (\d+)\.", output(project)))) == list(range(20))
    listing = project.launch(command("leaderlease get "))
    assert listing.exit_code() == 0
    assert re.findall(r"(sync-\d+).*failed", listing.output, re.IGNORECASE) == ["sync-3"]


@pytest.mark.slow
def test_job_with_retries_succeeds_at_its_second_attempt(project: Project) -> None:
    helpers = "attempts = iter(['/missing', __file__])\ndef send_files(): open(next(attempts)).close(); print('sent')\n"
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(SCRIPT, with_first_recipe("def upload", helpers))
    replica = project.add_replica(SCRIPT, clock_before_nightly_tick("script"))
    until("the files are sent", lambda: "sent" in replica.output)
    assert replica.stop() == 0
    why = project.launch("leaderlease why ./jobs/upload")
    assert why.exit_code() == 0
    assert "JobSucceeded" in why.output


@pytest.mark.slow
@pytest.mark.parametrize(("name", "error"), [("celery", "OSError"), ("huey", "OSError"), ("arq", "arq.Retry")])
def test_queue_retries_the_real_task(project: Project, name: str, error: str) -> None:
    server = SERVERS[name]
    fail_once = f"    import arq, os\n    if not os.path.exists('tried'): os.mkdir('tried'); raise {error}()\n"
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(server, replace(server.text, "period):\n", f"period):\n{fail_once}"))
    replica = project.add_replica(server, clock_before_nightly_tick(name))
    until("the task succeeds", lambda: f"sending the report of {nightly_tick(name)}" in replica.output)
    assert (project.folder / "tried").exists()


@pytest.mark.slow
def test_loop_of_schedule_runs_the_next_tick_after_a_failure(project: Project) -> None:
    server = SERVERS["schedule"]
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.fail.touch()
    project.deploy(server, with_logged_job(server.text, 5), replicas=1)
    until("the error is logged", lambda: scheduled_job.FAILURE in output(project))
    project.fail.unlink()
    project.next_job(project.jobs()[0])
    assert "JobFailed" not in output(project)


@pytest.mark.parametrize("name", first_in_ci(["script", "starlette", "django-uwsgi", "schedule", "huey", "cron"]))
def test_waiting_call_takes_over_after_a_kill_in_the_job(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE)
    schedule = Schedule.start(project, name)
    job = schedule.hold_job()
    kill(project.replicas[job.replica])
    schedule.until("another call takes over", lambda: schedule.starts()[1:])
    assert schedule.end_period()[-1].replica != job.replica
    schedule.check()


@pytest.mark.slow
def test_second_tick_of_a_queue_takes_over_after_a_kill_in_the_job(project: Project) -> None:
    project.start_quorum(JOB, SHORT_LEASE)
    schedule = Schedule.start(project, "arq", 30, lambda text: replace(text, "{0, 30}", "{0, 15, 30, 45}"))
    kill(project.replicas[schedule.hold_job().replica])
    assert len(schedule.end_period()) == 2
    schedule.check()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "starlette", "celery", "arq", "cron"])
def test_late_replica_runs_the_job_after_a_kill_before_the_tick(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE)
    schedule = Schedule.start(project, name)
    early, late = schedule.clocks
    schedule.wait_until_tick_is_near()
    kill(project.replicas[early])
    assert schedule.end_period()[-1].replica == late
    schedule.check()


@pytest.mark.slow
@pytest.mark.parametrize("name", SERVERS)
def test_rollout_misses_and_repeats_no_period(project: Project, name: str) -> None:
    """One replica is replaced during its job. The other ends during the job of the next period."""
    project.start_quorum(JOB, SHORT_LEASE if name in INTERRUPTED else ENDLESS_LEASE)
    schedule = Schedule.start(project, name)
    job = schedule.hold_job()
    (other,) = set(project.replicas) - {job.replica}
    schedule.add_replica(schedule.clocks[job.replica])
    for old in (job.replica, other):
        terminate(name, project.replicas[old])
        schedule.work_on(job)
        starts = schedule.end_period()
        assert name in INTERRUPTED or len(starts) == 1
        project.replicas[old].exit_code()
        if old != other:
            job = schedule.hold_job()
    schedule.check()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "starlette", "schedule", "cron"])
def test_frozen_job_is_taken_over_and_stops_before_its_last_step(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE)
    schedule = Schedule.start(project, name)
    job = schedule.hold_job()
    os.killpg(job.replica, signal.SIGSTOP)
    schedule.until("another call takes over", lambda: schedule.starts()[1:])
    successor = schedule.end_period()[-1]
    os.killpg(job.replica, signal.SIGCONT)
    until("the frozen job stops", lambda: is_stopped(project, job))
    until("the result is recorded", lambda: not project.client.get(JOB).holder)
    kill(project.replicas[successor.replica])  # The schedule of the frozen replica must have survived.
    schedule.check()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "starlette", "schedule", "cron"])
def test_job_that_stops_without_a_majority_is_taken_over_when_it_returns(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE, 3)
    schedule = Schedule.start(project, name, OUTAGE_PERIOD_S)
    job = schedule.hold_job()
    schedule.lose_majority()
    until("the job stops", lambda: is_stopped(project, job))
    project.check_serves(SERVERS[name])
    schedule.restore_majority()
    assert schedule.end_period()[-1].term > job.term
    schedule.check()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "gevent"])
def test_tick_without_a_majority_warns_and_runs_when_it_returns(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE, 3)
    schedule = Schedule.start(project, name, OUTAGE_PERIOD_S)
    schedule.wait_until_tick_is_near()
    schedule.lose_majority()
    for replica in project.replicas.values():
        schedule.until("the call warns", lambda replica=replica: f"{JOB}: " in replica.output)
    project.check_serves(SERVERS[name])
    schedule.restore_majority()
    assert len(schedule.end_period()) == 1
    schedule.check()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "cron"])
def test_success_that_cannot_be_recorded_is_reported_and_may_repeat(project: Project, name: str) -> None:
    project.start_quorum(JOB, "10s", 3)  # The job must finish without a renewal.
    schedule = Schedule.start(project, name, 60)  # The call tries to record its result for 30 s.
    job = schedule.hold_job()
    schedule.lose_majority()
    assert schedule.end_period()[0].state == "finished"
    until("the call reports it", lambda: messages.RESULT_IS_NOT_RECORDED in project.replicas[job.replica].output)
    schedule.restore_majority()
    schedule.check(may_repeat=job.period)


@pytest.mark.slow
def test_failure_is_logged_and_ends_only_its_period(project: Project) -> None:
    project.start_quorum(JOB, ENDLESS_LEASE)
    schedule = Schedule.start(project, "django-gunicorn")
    job = schedule.hold_job()
    project.fail.touch()
    project.hold.unlink()
    until("the error is logged", lambda: scheduled_job.FAILURE in project.replicas[job.replica].output)
    project.fail.unlink()
    schedule.until("the job succeeds", lambda: schedule.successes()[-1].period > job.period)
    assert [start.state for start in schedule.starts()] == ["failed"]


@pytest.mark.slow
def test_reloader_of_flask_runs_only_the_new_code(project: Project) -> None:
    server = SERVERS["flask-reloader"]
    project.start_quorum(JOB, SHORT_LEASE)
    text = with_period(server.text, 5)
    project.deploy(server, text, replicas=1)
    (replica,) = project.replicas.values()
    until("the job runs", lambda: "sending the report" in replica.output)
    (project.folder / server.file).write_text(replace(text, "sending the report", "sending the news"))
    until("the new code runs three times", lambda: replica.output.count("sending the news") >= 3)
    assert "sending the report" not in replica.output.partition("sending the news")[2]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["preload", "gevent"])
def test_job_runs_once_per_period_with_tls(project: Project, name: str) -> None:
    files = cert, key, ca = tuple(map(str, issue_files(trustme.CA(), project.folder / "tls")))
    options = ("--tls-cert", cert, "--tls-key", key, "--tls-ca", ca, "--tls-client-auth")
    project.start_quorum(JOB, ENDLESS_LEASE, 1, *options, tls=files)
    Schedule.start(project, name, text=lambda text: replace(text, '/report"', f'/report", tls={files}')).check()


@pytest.mark.slow
def test_job_is_repeated_by_hand_under_its_lease(project: Project) -> None:
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(SCRIPT, SCRIPT.text)
    by_schedule = "python -c 'from jobs import send_report; send_report()'"
    for line in (by_schedule, command("leaderlease run --once ")):
        program = project.launch(line)
        assert program.exit_code() == 0
        assert "sending the report" in program.output


@pytest.mark.slow
def test_one_celery_beat_at_a_time_does_not_send_a_task_again_after_two_handovers(project: Project) -> None:
    """The task is due once a day. The beats log what they send, because ``once_per`` would hide a repetition."""
    project.start_quorum("default/beat", ENDLESS_LEASE)
    clock_s = clock_at(20, 24 * 3600)
    text = replace(SERVERS["celery"].text, f'{NIGHTLY}, "Europe/Berlin"', '"1 0 * * *", "UTC"')
    project.write(SERVERS["celery"], text + 'app.conf.beat_schedule["pulse"] = {"task": "pulse", "schedule": 1.0}\n')
    line = f"{command('leaderlease run --lease ./beat')} --loglevel info"
    # Each replica has its own disk.
    beats = [project.launch(f"{line} --schedule beat-{number}", clock_s) for number in range(2)]

    def sent(task: str) -> list[int]:
        return [beat.output.count(f"Sending due task {task}") for beat in beats]

    until("a beat sends", lambda: any(sent("pulse")))
    first = 1 - sent("pulse").index(0)
    project.wait_for_standbys(1)
    project.client.step_down("default/beat")
    until("the other beat sends the daily task", lambda: sent("report")[1 - first])
    pulses = sent("pulse")[first]
    assert beats[1 - first].stop() == 0
    until("the first beat sends again", lambda: sent("pulse")[first] > pulses + 1)
    assert sum(sent("report")) == 1
