"""The operator asks real sidecars why their lease has no leader."""

from pathlib import Path

import pytest

from leaderlease.controller.kube.sidecar_container import SidecarContainer
from leaderlease.controller.leases import survey
from leaderlease.local.ports import free_ports
from support.controller import RecordingQueue
from support.sidecars import Sidecars
from support.waiting import PATIENCE_S, until_async
from unit.controller.leases.test_vacancy import KEY, candidate


async def test_survey_reports_sidecars_that_answer_and_skips_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(survey, "FIRST_S", 0.0)
    monkeypatch.setattr(survey, "TIMEOUT_S", PATIENCE_S)
    closed = free_ports()
    sidecars = Sidecars(tmp_path, [f"127.0.0.1:{closed}"])
    try:
        options = ("--listen-pod", "127.0.0.1:0", "--health", "exec:false", "--health-failures", "1")
        sidecar = sidecars.start("billing-0", "billing", *options)
        sidecar.until_state("unhealthy")
        ports = {"billing-0": sidecar.pod_port, "billing-1": closed}
        pods = [candidate(name, ip="127.0.0.1", container=SidecarContainer(port=port)) for name, port in ports.items()]
        queue = RecordingQueue()
        surveys = survey.SidecarSurvey(queue)
        assert surveys.check(KEY, pods)[0] is None
        await until_async(lambda: queue.added)
        assert queue.take() == [(KEY, False)]
    finally:
        sidecars.close()
    reports, _ = surveys.check(KEY, pods)
    assert {uid: report.state for uid, report in reports.items()} == {"uid-billing-0": "unhealthy"}
    surveys.forget(KEY)
