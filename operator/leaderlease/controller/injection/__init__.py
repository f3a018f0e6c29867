"""Sidecar injection, including the admission webhook, the pod patches, and warnings about pods without a sidecar."""
