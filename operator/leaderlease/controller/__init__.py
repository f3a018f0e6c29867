"""The Kubernetes operator, which declares leases to the quorum and mirrors election results to Kubernetes objects."""
