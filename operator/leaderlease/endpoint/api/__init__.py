"""The Lease in the formats of the Kubernetes API, and the routes for probes and metrics."""
