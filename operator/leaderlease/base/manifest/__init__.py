"""Reads Kubernetes manifests as kubectl does, and edits them without changing their layout."""
