"""The node's core logic. It accesses clocks, sockets and randomness through ``ports``, so it can be simulated."""
