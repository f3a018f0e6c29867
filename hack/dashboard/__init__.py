"""Generates the chart's Grafana dashboard. ``rows.py`` says what it shows, and ``panels.py`` how."""
