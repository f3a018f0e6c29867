"""The generator in ``hack/dashboard``."""

from dashboard.board import render
from support import dashboard


def test_committed_dashboard_is_what_the_generator_makes() -> None:
    is_current = (dashboard.CHART_FILES / "dashboard.json").read_text() == render()
    assert is_current, "run `make manifests`"
