"""``leaderlease run`` in a pod that has got a sidecar, because injection could not see the wrapper."""

import json
from pathlib import Path

import pytest

from leaderlease.cli import main
from support.refusals import names
from support.sidecars import Sidecars
from support.waiting import until
from support.wrappers import Runs, end

ANNOTATION = "leaderlease.dev/sidecar"


@pytest.fixture
def file(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Set the variables of an injected container, and return the path of the sidecar's status file."""
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("LEADERLEASE_FILE", str(tmp_path / "leader.json"))
    return tmp_path / "leader.json"


@pytest.mark.parametrize("options", [(), ("--lease", "shop/billing")])
def test_wrapper_that_relies_on_injection_exits_and_names_the_annotation(
    file: Path, capfd: pytest.CaptureFixture[str], options: tuple[str, ...]
) -> None:
    file.write_text('{"leases": {"billing": {"lease": "shop/billing"}}}')
    assert main(["run", *options, "--", "no-such-command"]) == 2
    names(capfd.readouterr().err, ANNOTATION)


@pytest.mark.slow
def test_wrapper_with_its_own_endpoints_names_the_annotation_only_for_the_lease_of_the_sidecar(
    runs: Runs, sidecars: Sidecars, file: Path
) -> None:
    sidecars.start("pod-a", "shared", "--file", str(file))
    until("the sidecar leads", lambda: file.exists() and json.loads(file.read_text())["is_leader"])
    options = ("-q", "--endpoints", sidecars.endpoints)
    assert end(runs.start("echo", "ran", options=options)) == (0, "ran\n", "")

    runs.lease = "test/shared"
    wrapper = runs.start("true", options=options)
    assert wrapper.stderr is not None
    names(wrapper.stderr.readline(), "pod-a", ANNOTATION)
