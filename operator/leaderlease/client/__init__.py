"""The client library: a sans-I/O session core, its asyncio transport, and the async and blocking SDKs.

To follow an acquire, read ``sdk`` (the call), ``campaigner`` (the wait), ``core.campaigns`` (the messages),
``core.campaign`` (when the lease counts as held) and ``transport.driver`` (sockets and timers). ``blocking`` runs the
same client in a thread.

A public object holds internal ones, whose names the rest of the package uses: ``Client`` a ``Requester`` and a
``Campaigner``, ``Lease`` a ``Grant``, and their blocking versions a ``Bridge`` and a ``Mirror``.
Their methods ``of``, as in ``Grant.of(lease)``, are the only way from a public object to its internal one.
"""
