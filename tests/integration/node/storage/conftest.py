"""Fixtures for the storage tests."""

from support.storage_fixtures import directory, filled, owner, storage

__all__ = ["directory", "filled", "owner", "storage"]
