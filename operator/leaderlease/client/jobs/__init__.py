"""Scheduled jobs: ``once_per``, which ``run --once-per`` shares, and ``Elector``."""
