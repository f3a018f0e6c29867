"""Fixtures for tests in virtual time."""

from support.holder_fixtures import quorum, virtual_time

__all__ = ["quorum", "virtual_time"]
