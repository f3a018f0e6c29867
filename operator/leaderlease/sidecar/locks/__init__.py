"""Locks by key. ``promises`` decides when a lock is released, and ``table`` carries that out.

Only a sidecar with ``--locks`` imports this package.
"""
