"""Writes the chart's dashboard.json. ``make manifests`` runs it."""

from pathlib import Path

from dashboard.board import render

(Path(__file__).parents[2] / "charts/leaderlease/files/dashboard.json").write_text(render())
