"""``leaderlease ui`` has the routes that it had in the latest release. The manual promises no keys below ``/api/``."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from compat.mixed import LATEST, mixed_quorum
from leaderlease import blocking
from leaderlease.local.quorum import LocalQuorum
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
def ui(quorum: LocalQuorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ui]:
    with Ui(tmp_path_factory.mktemp("ui"), quorum.endpoints) as started:
        yield started


@pytest.mark.parametrize(("method", "path", "status", "media_type"), ROUTES)
def test_status_code_and_media_type_of_each_route_are_backward_compatible(
    ui: Ui, method: str, path: str, status: int, media_type: str
) -> None:
    reply = ui.request(path, method)
    assert (reply.status, reply.headers["content-type"].partition(";")[0]) == (status, media_type), reply.text


def test_page_shows_the_leases_of_older_nodes_and_says_that_jobs_need_an_upgrade(tmp_path: Path) -> None:
    with (
        mixed_quorum(tmp_path, [unpack(LATEST)]) as quorum,
        blocking.connect(quorum.endpoints) as client,
        Ui(tmp_path, quorum.endpoints) as ui,
    ):
        client.declare("ui/jobs", keys=True)
        tab = Tab(ui)
        tab.until("live", lambda: "ui/jobs" in tab.leases)
        assert "list of jobs needs an upgrade" in tab.state["leases_note"]
        assert "list of jobs needs an upgrade" in "".join(ui.why("ui/jobs", "Healthy")["notes"])
