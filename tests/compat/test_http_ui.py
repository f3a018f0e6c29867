"""``leaderlease ui`` has the routes that it had in the latest release. The manual promises no keys below ``/api/``."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from compat.jobs import call_jobs
from compat.mixed import LATEST, mixed_quorum
from compat.shell import Shell
from support.processes import Quorum
from support.releases import unpack
from support.ui import Tab, Ui

ROUTES = [
    ("GET", "/", 200, "text/html"),
    ("HEAD", "/", 200, "text/html"),
    ("GET", "/static/scenes.js", 200, "text/javascript"),
    ("GET", "/api/state", 200, "application/json"),
    ("GET", "/api/state?cursor=", 200, "application/json"),
    ("GET", "/api/why?name=ui/web", 200, "application/json"),
    ("GET", "/api/why", 400, "application/json"),
    ("GET", "/api/scenes", 200, "application/json"),
    ("GET", "/api/scenes/play?scene=promise&inputs=next", 200, "application/json"),
    ("GET", "/nothing", 404, "application/json"),
    ("POST", "/", 405, "application/json"),
]


@pytest.fixture(scope="module")
def ui(quorum: Quorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ui]:
    with Ui(tmp_path_factory.mktemp("ui"), quorum.endpoints) as started:
        yield started


@pytest.mark.parametrize(("method", "path", "status", "media_type"), ROUTES)
def test_status_code_and_media_type_of_each_route_are_backward_compatible(
    ui: Ui, method: str, path: str, status: int, media_type: str
) -> None:
    reply = ui.request(path, method)
    assert (reply.status, reply.headers["content-type"].partition(";")[0]) == (status, media_type), reply.text


def test_page_shows_the_leases_and_jobs_of_nodes_of_the_latest_release(tmp_path: Path) -> None:
    with (
        mixed_quorum(tmp_path, [unpack(LATEST)]) as quorum,
        Shell(tmp_path, quorum.endpoints) as shell,
        Ui(tmp_path, quorum.endpoints) as ui,
    ):
        shell.json("declare", "ui/jobs", "--keys")
        call_jobs(shell, "ui/jobs/report=return")
        tab = Tab(ui)
        tab.until("live", lambda: "ui/jobs" in tab.leases)
        assert not tab.state["leases_note"]
        assert "ui/jobs/report" in json.dumps(ui.why("ui/jobs", "Healthy"))
