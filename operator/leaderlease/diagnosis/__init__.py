"""Explains who holds a lease, or why nobody does. ``explain.explain`` turns facts into causes, and performs no I/O."""
