"""The state machine that decides when a sidecar reports leadership and when it releases its lease.

``machine.handle`` makes the decisions, and the ``driver`` module carries them out.
"""
