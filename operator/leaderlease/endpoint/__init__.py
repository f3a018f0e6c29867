"""``leaderlease lease-endpoint``: serves one Kubernetes Lease to an unmodified program, backed by the quorum."""
