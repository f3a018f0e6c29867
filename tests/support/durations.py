"""The lease durations of tests that run in real time."""

LONG_LEASE = "60s"
"""For every lease whose expiry is not the subject of the test."""
SHORT_LEASE = "5s"
"""For a lease that has to expire. Until then, its holder survives a pause of 2 s."""
SHORT_LEASE_S = 5
