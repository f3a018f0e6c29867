"""Re-exports the ``helm`` fixture that the chart tests use."""

from support.helm import helm

__all__ = ["helm"]
