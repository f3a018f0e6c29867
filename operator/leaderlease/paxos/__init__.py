"""The pure protocol logic, without I/O, clocks or randomness. The specification is ``docs/internals/protocol.md``.

Read in this order:

1. The data: ``ballot``, ``lease``, ``messages`` and ``register``.
2. One ballot: ``acceptor``, then ``proposer``. They use ``quorum``, ``evidence`` and ``table``.
3. A change of members: ``membership``, ``copies``, ``reconfiguration`` and ``timers``.
4. Vacant leases on disk: ``partial_table``, ``unloaded`` and ``buckets``.
"""
