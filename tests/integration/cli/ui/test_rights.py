"""What the page's server shows with the token of a pod, at real nodes that verify tokens."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.node.test_auth import Secured
from leaderlease import blocking, once_per
from support import messages as said
from support.ui import Tab, Ui
from support.waiting import PATIENCE_S, until
from unit.node.engine.requests.test_auth import ISSUER, KEY, OTHER, jwks, token


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    """A quorum with a held lease in each of two namespaces, and a lease that has never been held."""
    made = Secured(tmp_path_factory.mktemp("secured"))
    tls = (made.cert, made.key, made.ca)
    with made.quorum, blocking.connect(made.quorum.endpoints, tls=tls, timeout=PATIENCE_S) as admin:
        admin.set_keys(ISSUER, "leaderlease", jwks(k1=KEY))
        for name in ("shop/billing", "bank/vault", "shop/new"):
            admin.declare(name, duration="never")
        for name in ("shop/billing", "bank/vault"):
            admin.acquire(name, "alice")
        yield made


def serve(secured: Secured, folder: Path, text: str) -> Ui:
    (folder / "token").write_text(text)
    return Ui(folder, secured.quorum.endpoints, "--tls-ca", secured.ca, "--token-file", folder / "token")


def test_pod_sees_its_own_namespace_and_is_told_what_is_left_out(secured: Secured, tmp_path: Path) -> None:
    text = token(now_s=time.time())
    with serve(secured, tmp_path, text) as ui:
        tab = Tab(ui)
        tab.until("live", lambda: tab.state["health"]["members_healthy"] == 3)
        assert {name: tab.holder(name) for name in tab.leases} == {"shop/billing": "alice"}
        assert "shop/" in tab.state["leases_note"]
        assert said.ADMINISTRATOR in tab.state["leases_note"]

        secured.quorum.launch(secured.quorum.add(), "--join")
        try:
            tab.until("live", lambda: said.ADMINISTRATOR in tab.state["learners_note"])
        finally:
            secured.quorum.nodes.pop().kill()
        explanation = ui.why("shop/billing", "Held")
        error = until("the refusal arrives", lambda: ui.request("/api/why?name=bank/vault").json["error"])
        assert said.OWN_NAMESPACE in error
        assert text not in "".join([*tab.received, str(explanation), error, ui.output])


@pytest.mark.slow
def test_pod_sees_the_jobs_of_its_own_namespace(secured: Secured, tmp_path: Path) -> None:
    tls = (secured.cert, secured.key, secured.ca)
    with blocking.connect(secured.quorum.endpoints, tls=tls, timeout=PATIENCE_S) as admin:
        for name in ("shop/jobs", "bank/jobs"):
            admin.declare(name, keys=True)
            once_per("1h", f"{name}/of-the-page", endpoints=secured.quorum.endpoints, tls=tls)(time.time)()
    with serve(secured, tmp_path, token(now_s=time.time())) as ui:
        tab = Tab(ui)
        tab.until("live")
        assert {name: row["jobs"]["total"] for name, row in tab.leases.items() if "parts" in row} == {"shop/jobs": 1}
        assert list(ui.why("shop/jobs", "Healthy")["jobs"]) == ["shop/jobs/of-the-page"]


@pytest.mark.slow
def test_refused_token_is_named_and_a_new_one_is_read_without_a_restart(secured: Secured, tmp_path: Path) -> None:
    text = token(OTHER, now_s=time.time())
    with serve(secured, tmp_path, text) as ui:
        tab = Tab(ui)
        tab.until("unreachable", lambda: "token" in tab.state["message"])
        assert text not in "".join(tab.received)
        (tmp_path / "token").write_text(token(now_s=time.time()))
        tab.until("live")
        assert tab.holder("shop/billing") == "alice"
