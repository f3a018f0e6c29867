"""The recipes of 0.14.0 with ``once_per`` beside another scheduler, each under its real server."""

import re
from collections.abc import Callable
from functools import partial

import pytest

from support.durations import SHORT_LEASE
from support.manual import block
from support.projects import ENDLESS_LEASE, Project, Server, project, replace
from support.releases import V0_14_0, unpack
from support.schedules import JOB, check_rollout, check_takeover, check_unchanged, command, nightly_tick
from support.tables import first_in_ci

__all__ = ["project"]

PRELOAD = "gunicorn --preload --workers 2 --config python:gunicorn_app gunicorn_app:app"


def page():
    return unpack(V0_14_0).root / "docs" / "schedulers.md"


def code(word: str) -> str:
    return block(page(), "python", word)


def recipe(file: str, line: str, **details) -> Server:
    return Server(file, code(f"# {file}\n"), line, processes=1, **details)


def jobs_with(scheduler: str) -> str:
    """Return the first recipe with another class of scheduler, from the module that the page names for it."""
    (module,) = re.findall(rf"`{scheduler}` from `([\w.]+)`", page().read_text())
    text = replace(code("# jobs.py\n"), "apscheduler.schedulers.blocking", module)
    return text.replace("BlockingScheduler", scheduler)


def django(start: str) -> Server:
    query = "    django.db.close_old_connections()\n    django.contrib.auth.get_user_model().objects.count()\n"
    text = replace(jobs_with("BackgroundScheduler"), "def send_report():\n", f"def send_report():\n{query}")
    text = f"import django.contrib.auth, django.db\n{text}"
    return Server("jobs.py", text, command(page(), start), path="/", wsgi=code("shop/wsgi.py"), has_waiting_calls=True)


def flask(start: str, **details) -> Server:
    line, others = command(page(), start).replace("shop.wsgi", "app:app"), {"app.py": code("# app.py\n")}
    text = jobs_with("BackgroundScheduler")
    return Server("jobs.py", text, line, path="/", status=404, others=others, has_waiting_calls=True, **details)


def fastapi() -> Server:
    text = replace(jobs_with("AsyncIOScheduler"), "def send_report", "async def send_report")
    line, others = command(page(), "uvicorn "), {"main.py": code("# main.py\n")}
    return Server("jobs.py", text, line, path="/docs", others=others, has_waiting_calls=True, is_interrupted=True)


def preloaded(line: str) -> Server:
    text = (unpack(V0_14_0).root / "examples" / "python" / "gunicorn_app.py").read_text()
    return Server("gunicorn_app.py", text, line, path="/", has_waiting_calls=True)


SERVERS: dict[str, Callable[[], Server]] = {
    "script": partial(recipe, "jobs.py", "python jobs.py", has_waiting_calls=True),
    "django-gunicorn": partial(django, "gunicorn "),
    "django-uwsgi": partial(django, "uwsgi "),
    "flask-gunicorn": partial(flask, "gunicorn "),
    "flask-hypercorn": partial(flask, "hypercorn "),
    "flask-reloader": partial(flask, "flask run", processes=1, is_interrupted=True),
    "preload": partial(preloaded, PRELOAD),
    "gevent": partial(preloaded, f"{PRELOAD} --worker-class gevent"),
    "fastapi": fastapi,
    "schedule": partial(recipe, "loop.py", "python loop.py", has_waiting_calls=True, is_interrupted=True),
    "huey": partial(recipe, "queued.py", "huey_consumer queued.huey --graceful-signal TERM", has_waiting_calls=True),
    "arq": partial(recipe, "worker.py", "arq worker.Settings"),
}


@pytest.mark.parametrize("name", first_in_ci(SERVERS))
def test_unchanged_recipe_runs_its_job_serves_and_obeys_sigterm_as_process_1(project: Project, name: str) -> None:
    server = SERVERS[name]()
    check_unchanged(project, server, printed=int(nightly_tick(server).timestamp()))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "fastapi", "django-uwsgi", "schedule", "huey"])
def test_waiting_call_takes_over_after_a_kill_in_the_job(project: Project, name: str) -> None:
    project.start_quorum(JOB, SHORT_LEASE)
    check_takeover(project, SERVERS[name]())


@pytest.mark.slow
@pytest.mark.parametrize("name", ["script", "django-gunicorn", "fastapi", "schedule", "arq"])
def test_rollout_misses_and_repeats_no_period(project: Project, name: str) -> None:
    server = SERVERS[name]()
    project.start_quorum(JOB, SHORT_LEASE if server.is_interrupted else ENDLESS_LEASE)
    check_rollout(project, server)
