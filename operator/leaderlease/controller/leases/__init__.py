"""Observes one LeaderLease, and plans its writes."""
