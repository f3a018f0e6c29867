"""The operator's sessions with quorums, and the election of its own leader."""
