"""First start and recovery: what a node does with its disk before it votes (protocol, F1 to F9)."""
