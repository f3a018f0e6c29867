"""Grants, renews and releases leases, and stores their declarations."""
