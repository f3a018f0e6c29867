"""Bootstrap and recovery steps that prepare a node's disk before the node starts voting (protocol, F1 to F9)."""
