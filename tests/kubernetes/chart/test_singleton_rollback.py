"""An upgrade from the last chart without the label of a singleton, a rollback to it, and an uninstallation."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from chart.test_renewal import Site, webhook  # noqa: F401
from leaderlease.controller.kube.resource import LABEL_INJECT, LABEL_SINGLETON
from leaderlease.conventions.singleton import MARKER
from support.apiserver import ApiError, ApiServer
from support.helm import Helm
from support.refusals import names
from support.releases import V0_14_0, unpack
from support.singleton_workloads import Json, template, workload
from support.tables import first_in_ci
from support.waiting import until

pytestmark = pytest.mark.timeout(400)
POLICY = "singletons.leaderlease.dev"
ADDED = {"singleton.leaderlease.dev", "workloads.leaderlease.dev"}


@pytest.fixture
def own_api(tmp_path: Path) -> Iterator[ApiServer]:
    """An API server in which the Helm release can own the definitions and the policies."""
    (tmp_path / "api").mkdir()
    server = ApiServer(tmp_path / "api")
    try:
        server.start()
        yield server
    finally:
        server.stop()


@pytest.mark.parametrize("mode", first_in_ci(["job", "selfSigned"]))
def test_rollback_removes_the_entries_for_singletons_and_keeps_their_policy(
    helm: Helm,
    own_api: ApiServer,
    webhook: tuple[str, bytes],  # noqa: F811
    tmp_path: Path,
    mode: str,
) -> None:
    """The certificate job writes ``caBundle`` with server-side apply, and Helm removes no field of another manager."""

    def denial(pod: Json) -> str:
        try:
            own_api.request("POST", "/api/v1/namespaces/default/pods?dryRun=All", workload("Pod", pod))
        except ApiError as error:
            return error.message
        return ""

    def assert_policy_decides() -> None:
        if own_api.version >= (1, 30):
            until("only the policy refuses the label", lambda: POLICY in denial(template()))
            names(denial(template()), LABEL_SINGLETON, MARKER, LABEL_INJECT)
        prepared = template(labels={LABEL_INJECT: "billing"}, command=[MARKER, "/billing"])
        until("a pod with the marker is admitted", lambda: not denial(prepared))

    site = Site(helm, own_api, tmp_path)
    options = ("--set", f"crds.enabled=true,tls.mode={mode}")
    site.upgrade(*options, chart=unpack(V0_14_0).root / "charts" / "leaderlease")
    site.run_job()
    before = [one["name"] for one in site.entries()]

    site.upgrade(*options)
    first = site.bundles() if mode == "selfSigned" else set()
    site.ask_for_new_ca("webhook")
    site.run_job()
    assert {one["name"] for one in site.entries()} == {*before, *ADDED}
    assert site.bundles() == {site.secret("webhook-tls")["data"]["ca.crt"]} != first

    if mode == "selfSigned":
        site.connect(*webhook)
    assert site.helm("rollback", "1") == ""
    assert [one["name"] for one in site.entries()] == before
    site.run_job()
    assert site.bundles() == {site.secret("webhook-tls")["data"]["ca.crt"]}
    assert_policy_decides()

    site.upgrade(*options)
    assert {one["name"] for one in site.entries()} == {*before, *ADDED}
    assert site.helm("uninstall") == ""
    assert_policy_decides()
