"""Moves an election between a Lease at the API server and the quorum (L20 to L24)."""
