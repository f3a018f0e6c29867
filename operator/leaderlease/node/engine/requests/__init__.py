"""Authenticates clients, checks their requests, and passes each to its handler."""
