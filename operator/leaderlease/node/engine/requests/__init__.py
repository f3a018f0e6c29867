"""Authenticates clients, validates their requests, and dispatches each request to its handler."""
