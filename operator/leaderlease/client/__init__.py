"""The client library: a sans-I/O session core, its asyncio transport, and the async and blocking SDKs.

To follow an acquire, read ``sdk`` (the call), ``core.campaigns`` (the messages), ``core.campaign`` (when the lease
counts as held) and ``transport.driver`` (sockets and timers). ``blocking`` runs the same client in a thread.
"""
