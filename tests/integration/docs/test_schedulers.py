"""The recipes of docs/schedulers.md, each in a new project with its real server, judged by the logs of its jobs."""

import os
import re
import signal
import time
from pathlib import Path

import pytest
import trustme

from support import messages, scheduled_job
from support.certificates import issue_files
from support.durations import SHORT_LEASE
from support.manual import DOCS, ROOT, block
from support.program import free_ports
from support.projects import ENDLESS_LEASE, PAGE, Job, Project, Server, kill, replace
from support.schedules import (
    JOB,
    NIGHTLY,
    Schedule,
    check_rollout,
    check_takeover,
    check_unchanged,
    clock_at,
    clock_before_nightly_tick,
    command,
    nightly_tick,
    output,
    start_as_process_1,
    terminate_process_1,
    with_logged_job,
)
from support.tables import first_in_ci
from support.waiting import until

OUTAGE_PERIOD_S = 30
"""Long enough for nodes to restart, too."""
SCRIPT = Server("jobs.py", block(PAGE, "python", "# jobs.py\n"), command(DOCS / PAGE, "python jobs.py"), processes=1)
START = f"from jobs import jobs\n{command(DOCS / PAGE, 'jobs.start()')}\n"
GUNICORN = "gunicorn --workers 2"
UWSGI = f"uwsgi --master --processes 2 {command(DOCS / PAGE, '--lazy-apps')} --module"
PRELOAD = "gunicorn --preload --workers 2 --config python:gunicorn_app gunicorn_app:app"


def django(line: str) -> Server:
    query = "    django.contrib.auth.get_user_model().objects.count()\n"
    text = replace(SCRIPT.text, "    print(", f"{query}    print(")
    return Server("jobs.py", f"import django.contrib.auth\n{text}", f"{line} shop.wsgi", path="/", wsgi=START)


def flask(line: str, **details) -> Server:
    others = {"wsgi.py": f"import flask\napp = flask.Flask(__name__)\n{START}"}
    return Server("jobs.py", SCRIPT.text, line, path="/", status=404, others=others, **details)


def fastapi(text: str) -> Server:
    others = {"main.py": block(PAGE, "python", "# main.py\n")}
    return Server("jobs.py", text, "uvicorn main:app --workers 2", path="/docs", others=others)


def preloaded(line: str) -> Server:
    text = (ROOT / "examples" / "python" / "gunicorn_app.py").read_text()
    assert PRELOAD in text
    return Server("gunicorn_app.py", text, line, path="/")


CRON_LINE = block(PAGE, "crontab").partition(" root ")[2].strip()
CRON = f"""
import shlex, subprocess, time

while True:
    time.sleep(PERIOD_S - time.time() % PERIOD_S)
    subprocess.Popen(shlex.split({CRON_LINE!r}))
"""
"""Stands in for the cron daemon of a host."""
OF_JOBS = {
    "script": SCRIPT,
    "django-gunicorn": django(GUNICORN),
    "django-uwsgi": django(UWSGI),
    "flask-gunicorn": flask(f"{GUNICORN} wsgi:app"),
    "preload": preloaded(PRELOAD),
    "gevent": preloaded(f"{PRELOAD} --worker-class gevent"),
    "fastapi": fastapi(replace(SCRIPT.text, "def report", "async def report")),
    "fastapi-plain": fastapi(SCRIPT.text),
}
CELERY = Server("tasks.py", block(PAGE, "python", "# tasks.py\n"), command(DOCS / PAGE, "celery --app tasks worker"))
SERVERS = OF_JOBS | {
    "flask-debug": flask("flask run --debug --no-reload", is_interrupted=True),
    "celery": CELERY,
    "cron": Server("cron.py", CRON, "python cron.py", processes=1, has_waiting_calls=True, is_interrupted=True),
}


def is_stopped(project: Project, job: Job) -> bool:
    """Return whether the job has noticed its loss, or ``leaderlease run`` has ended it."""
    return project.latest(job).state == "lost" or not Path(f"/proc/{job.process}").exists()


@pytest.mark.slow
def test_first_recipe_runs_against_dev_without_a_declaration(project: Project) -> None:
    (port,) = free_ports(1)
    dev = project.launch(f"leaderlease dev --nodes 1 --port {port}")
    until("the quorum runs", lambda: messages.DEV_IS_READY in dev.output)
    project.variables["LEADERLEASE_ENDPOINTS"] = f"127.0.0.1:{port}"
    project.write(SCRIPT, re.sub(r"@jobs.every.*", command(DOCS / PAGE, '@jobs.every("5s"'), SCRIPT.text))
    for _ in range(2):
        project.add_replica(SCRIPT)

    def ticks() -> list[str]:
        return re.findall(r"report of (.+)", output(project))

    until("two reports are sent", lambda: len(ticks()) >= 2)
    assert len(set(sent := ticks())) == len(sent)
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
@pytest.mark.parametrize("name", OF_JOBS)
def test_unchanged_recipe_runs_its_job_serves_and_obeys_sigterm_as_process_1(project: Project, name: str) -> None:
    check_unchanged(project, SERVERS[name], printed=nightly_tick(SERVERS[name]))


@pytest.mark.slow
def test_unchanged_recipe_of_celery_runs_its_task_and_obeys_sigterm_as_process_1(project: Project) -> None:
    check_unchanged(project, CELERY, printed=int(nightly_tick(CELERY).timestamp()))


@pytest.mark.slow
def test_unchanged_cron_line_runs_its_command_once_for_a_tick(project: Project) -> None:
    project.start_quorum(JOB, ENDLESS_LEASE)
    tick = int(nightly_tick(SERVERS["cron"]).timestamp())
    line = replace(CRON_LINE, "/usr/local/bin/backup", "printenv LEASE_PERIOD")
    hosts = [project.launch(line, tick + late_s - time.time()) for late_s in (0, 30)]
    assert [host.exit_code() for host in hosts] == [0, 0]
    assert sum(str(tick) in host.output for host in hosts) == 1


@pytest.mark.slow
def test_each_tenant_gets_one_run_although_one_fails_and_the_list_shows_it(project: Project) -> None:
    helpers = (
        "def tenant_ids(): return range(20)\n"
        "def copy_data(tenant): print(f'copying {tenant}.\\n', end=''); assert tenant != 3, 'no such database'\n"
    )
    project.start_quorum(JOB, ENDLESS_LEASE)
    tenants = block(PAGE, "python", "{tenant}")
    project.write(SCRIPT, replace(SCRIPT.text, "if __name__", f"{helpers}\n{tenants}\nif __name__"))
    clock_s = clock_before_nightly_tick(SCRIPT) + 2.5 * 3_600  # 03:00 in UTC
    replicas = [project.add_replica(SCRIPT, clock_s) for _ in range(2)]
    until("all tenants are served", lambda: len(re.findall(r"copying \d", output(project))) >= 20)
    assert [replica.stop() for replica in replicas] == [0, 0]
    assert sorted(map(int, re.findall(r"copying (\d+)\.", output(project)))) == list(range(20))
    listing = project.launch(command(DOCS / PAGE, "leaderlease get "))
    assert listing.exit_code() == 0
    assert re.findall(r"(sync-\d+).*failed", listing.output, re.IGNORECASE) == ["sync-3"]


@pytest.mark.slow
def test_celery_retries_the_real_task(project: Project) -> None:
    fail_once = "    import os\n    if not os.path.exists('tried'): os.mkdir('tried'); raise OSError\n"
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(CELERY, replace(CELERY.text, "period):\n", f"period):\n{fail_once}"))
    replica = project.add_replica(CELERY, clock_before_nightly_tick(CELERY))
    until("the task succeeds", lambda: f"report of {int(nightly_tick(CELERY).timestamp())}" in replica.output)
    assert (project.folder / "tried").exists()


@pytest.mark.parametrize("name", first_in_ci(["script", "fastapi", "django-uwsgi", "gevent", "cron"]))
def test_another_process_takes_over_after_a_kill_in_the_job(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE)
    check_takeover(project, SERVERS[name])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "celery", "cron"])
def test_late_replica_runs_the_job_after_a_kill_before_the_tick(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE)
    schedule = Schedule.start(project, SERVERS[name])
    early, late = schedule.clocks
    schedule.wait_until_tick_is_near()
    kill(project.replicas[early])
    assert schedule.end_period()[-1].replica == late
    schedule.check()


@pytest.mark.slow
@pytest.mark.parametrize("name", SERVERS)
def test_rollout_misses_and_repeats_no_period(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE if SERVERS[name].is_interrupted else ENDLESS_LEASE)
    check_rollout(project, SERVERS[name])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "cron"])
def test_frozen_job_is_taken_over_and_stops_before_its_last_step(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE)
    schedule = Schedule.start(project, SERVERS[name])
    job = schedule.hold_job()
    os.killpg(job.replica, signal.SIGSTOP)
    schedule.until("another process takes over", lambda: schedule.starts()[1:])
    successor = schedule.end_period()[-1]
    os.killpg(job.replica, signal.SIGCONT)
    until("the frozen job stops", lambda: is_stopped(project, job))
    until("the result is recorded", lambda: not project.client.get(JOB).holder)
    kill(project.replicas[successor.replica])  # The schedule of the frozen replica must have survived.
    schedule.check()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "cron"])
def test_job_that_stops_without_a_majority_is_taken_over_when_it_returns(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE, 3)
    schedule = Schedule.start(project, SERVERS[name], OUTAGE_PERIOD_S)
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
    schedule = Schedule.start(project, SERVERS[name], OUTAGE_PERIOD_S)
    schedule.wait_until_tick_is_near()
    schedule.lose_majority()
    for replica in project.replicas.values():
        schedule.until("the replica warns", lambda replica=replica: f"{JOB}: " in replica.output)
    project.check_serves(SERVERS[name])
    schedule.restore_majority()
    assert len(schedule.end_period()) == 1
    schedule.check()


@pytest.mark.slow
def test_success_that_cannot_be_recorded_is_reported_and_may_repeat(project: Project) -> None:
    project.start_quorum(JOB, "10s", 3)  # The job must finish without a renewal.
    schedule = Schedule.start(project, SERVERS["cron"], 60)  # The call tries to record its result for 30 s.
    job = schedule.hold_job()
    schedule.lose_majority()
    assert schedule.end_period()[0].state == "finished"
    until("the call reports it", lambda: messages.RESULT_IS_NOT_RECORDED in project.replicas[job.replica].output)
    schedule.restore_majority()
    schedule.check(may_repeat=job.period)


@pytest.mark.slow
def test_failure_is_logged_and_ends_only_its_period(project: Project) -> None:
    project.start_quorum(JOB, ENDLESS_LEASE)
    schedule = Schedule.start(project, SERVERS["django-gunicorn"])
    job = schedule.hold_job()
    project.fail.touch()
    project.hold.unlink()
    until("the error is logged", lambda: scheduled_job.FAILURE in project.replicas[job.replica].output)
    project.fail.unlink()
    schedule.until("the job succeeds", lambda: schedule.successes()[-1].period > job.period)
    assert [start.state for start in schedule.starts()] == ["failed"]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["django-uwsgi", "gevent"])
def test_job_runs_once_per_period_with_tls(project: Project, name: str) -> None:
    files = cert, key, ca = tuple(map(str, issue_files(trustme.CA(), project.folder / "tls")))
    options = ("--tls-cert", cert, "--tls-key", key, "--tls-ca", ca, "--tls-client-auth")
    project.start_quorum(JOB, ENDLESS_LEASE, 1, *options, tls=files)
    Schedule.start(project, SERVERS[name], text=lambda text: replace(text, "Jobs()", f"Jobs(tls={files})")).check()


@pytest.mark.slow
def test_job_is_repeated_by_hand(project: Project) -> None:
    project.start_quorum(JOB, ENDLESS_LEASE)
    project.write(SCRIPT, SCRIPT.text)
    for _ in range(2):
        program = project.launch(command(DOCS / PAGE, "python -c "))
        assert program.exit_code() == 0
        assert re.fullmatch(r"sending the report of \S+ 0[23]:[03]0:00\+0[12]:00\n", program.output)


@pytest.mark.slow
def test_one_celery_beat_at_a_time_does_not_send_a_task_again_after_two_handovers(project: Project) -> None:
    """The task is due once a day. The beats log what they send, because ``once_per`` would hide a repetition."""
    project.start_quorum("default/beat", ENDLESS_LEASE)
    clock_s = clock_at(20, 24 * 3600)
    text = replace(CELERY.text, f'{NIGHTLY}, "Europe/Berlin"', '"1 0 * * *", "UTC"')
    project.write(CELERY, text + 'app.conf.beat_schedule["pulse"] = {"task": "pulse", "schedule": 1.0}\n')
    line = f"{command(DOCS / PAGE, 'leaderlease run --lease ./beat')} --loglevel info"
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
