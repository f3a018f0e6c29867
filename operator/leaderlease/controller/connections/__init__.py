"""The operator's connections to quorums, and leader election among the operator's replicas."""
