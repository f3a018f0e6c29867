"""Persistent storage for a member. The ``base`` module defines the interface, and ``sqlite`` implements it."""
