"""Observes the state of a LeaderLease, and plans the writes needed to reconcile it."""
