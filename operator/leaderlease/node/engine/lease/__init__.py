"""The per-lease state machine that runs on each node. It is pure, with no clock, network, disk or randomness.

Start with ``phases``, which contains the state table. ``machine`` is the entry point, and maps events to handlers.
"""
