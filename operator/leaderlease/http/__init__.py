"""HTTP for nodes, sidecars and the operator."""
