"""The state machine that decides when a sidecar reports leadership and when it releases its lease.

``machine.handle`` makes the decisions, and the ``candidate`` module carries them out.
"""
