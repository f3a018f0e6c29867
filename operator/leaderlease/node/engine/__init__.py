"""The node's core logic. It accesses clocks, sockets and randomness through ``ports``, so it can be simulated.

Start with ``wiring``. A request passes through ``requests``, ``grants`` and ``lease`` to ``core``, which runs Paxos.
``views`` keeps what lists and watches show.
"""
