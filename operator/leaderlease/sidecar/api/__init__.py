"""The sidecar's local HTTP API."""
