"""The per-lease state machine that runs on each node. It is pure, with no clock, network, disk or randomness.

Start with ``machine``, the entry point, which maps events to handlers. ``tests/support/phases.py`` has the state table.
"""
