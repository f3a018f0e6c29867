"""One lease at one node, as a pure state machine without clock, network, disk or randomness.

Read ``phases`` first: it has the state table. ``machine`` is the entry point, and lists the handler of each event.
"""
