"""An ``Elector`` or a client that starts while uWSGI loads the application, which is before the fork by default."""

import contextlib
import os
import signal
import sys
import uuid
from pathlib import Path

import pytest

from support.durations import LONG_LEASE
from support.processes import Quorum
from support.program import Program, free_ports
from support.tables import first_in_ci
from support.waiting import until

SITE = """
import os, sys, threading, time
import uwsgi
import leaderlease
from leaderlease.client import sdk

endpoints = {endpoints!r}
leader = leaderlease.Elector({name!r}, duration={duration!r}, endpoints=endpoints)
application = None

def say(text):
    os.write(2, f"<{{text}}>\\n".encode())

async def connect(client, connect=sdk.Client.__aenter__):
    is_early = uwsgi.worker_id() == uwsgi.mule_id() == 0 and not all(one["pid"] for one in uwsgi.workers())
    say("busy before the fork" if is_early else "busy after the fork")
    return await connect(client)

sdk.Client.__aenter__ = connect
uwsgi.post_fork_hook = lambda: say("forked")
if uwsgi.worker_id():
    say("forked")

def tick():
    while not leader.only(lambda: say("job") or True)():
        time.sleep(0.1)

"""
WORKERS = "--master --processes 3"
ADVICE = "lazy-apps, "


@pytest.fixture(scope="module")
def quorum(tmp_path_factory):
    with Quorum(tmp_path_factory.mktemp("quorum"), 1) as quorum:
        yield quorum


@pytest.fixture
def serve(quorum, tmp_path):
    """Return a function that starts uWSGI with some options, and with some lines at the end of the application."""
    server = Program("uwsgi", tmp_path / "uwsgi.log")

    def serve(options, end):
        head = SITE.format(name=f"shop/{uuid.uuid4()}", duration=LONG_LEASE, endpoints=quorum.endpoints)
        (tmp_path / "shop.py").write_text(head + end)
        program = str(Path(sys.executable).with_name("pyuwsgi"))
        common = f"--http-socket 127.0.0.1:{free_ports(1)[0]} --enable-threads --module shop"
        server.launch([program, *common.split(), *options.split()], cwd=tmp_path)
        return server

    yield serve
    if server.process is not None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(server.process.pid, signal.SIGKILL)
        server.process.wait()


def until_said(server, text, count=1):
    until(f"the application has said {text!r} {count} times", lambda: server.output.count(f"<{text}>") >= count)


@pytest.mark.parametrize(
    ("options", "children", "warnings"),
    first_in_ci(
        [
            (WORKERS, 3, 1),
            (f"{WORKERS} --mules 1", 4, 1),
            ("--master", 1, 1),
            ("--processes 3", 3, 0),
            ("", 1, 0),
        ]
    ),
)
def test_electors_are_idle_until_the_workers_are_forked(serve, options, children, warnings):
    end = """
leader.start()
leaderlease.Elector("shop/other", endpoints=endpoints).start()
import http.server  # The application continues to load.
"""
    server = serve(options, end)
    until_said(server, "forked", children)
    until("both Electors connect", lambda: server.output.count("<busy ") == 2)
    assert "<busy before the fork>" not in server.output
    until("the advice is logged", lambda: server.output.count(ADVICE) >= warnings)
    assert server.output.count(ADVICE) == warnings


@pytest.mark.slow
@pytest.mark.parametrize("option", ["--lazy-apps", "--lazy", "--py-call-uwsgi-fork-hooks"])
def test_server_that_forks_safely_runs_jobs_without_a_warning(serve, option):
    server = serve(f"{WORKERS} {option}", "leader.start(); threading.Thread(target=tick, daemon=True).start()")
    until_said(server, "forked", 3)
    until_said(server, "job")
    assert ADVICE not in server.output


@pytest.mark.slow
def test_start_after_the_fork_runs_jobs_without_a_warning(serve):
    end = "uwsgi.post_fork_hook = lambda: (leader.start(), threading.Thread(target=tick, daemon=True).start())"
    server = serve(f"{WORKERS} --mules 1", end)
    until_said(server, "job")
    assert ADVICE not in server.output


@pytest.mark.slow
@pytest.mark.parametrize(
    "use",
    [
        "tick()",
        "import asyncio; asyncio.run(leader.only(asyncio.sleep)(0)); tick()",
        "thread = threading.Thread(target=tick); thread.start(); thread.join()",
        "while not leader.is_leader: time.sleep(0.01)",
        "leader.close()",
    ],
)
def test_application_can_use_its_elector_before_the_fork(serve, use):
    forever = "from leaderlease.base.background import prefork; prefork.WAIT_MAX_S = float('inf')"
    until_said(serve(WORKERS, f"{forever}\nleader.start()\n{use}\nsay('loaded')"), "loaded")


@pytest.mark.slow
def test_blocking_client_that_stays_open_in_the_master_warns(serve):
    server = serve(WORKERS, "from leaderlease import blocking; client = blocking.connect(endpoints).__enter__()")
    until("the advice is logged", lambda: ADVICE in server.output)
