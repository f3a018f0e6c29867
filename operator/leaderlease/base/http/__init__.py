"""HTTP server components shared by the nodes, the sidecar and the operator."""
