"""Plans the status of each LeaderQuorum, and manages the nodes of the operator's own quorum."""
