"""Runs a quorum as local processes for the ``dev``, ``demo`` and ``bench`` commands and for tests."""
