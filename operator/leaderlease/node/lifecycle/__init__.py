"""Prepares a node's disk before the node votes: first start and recovery (protocol, F1 to F9).

``start.py`` opens the disk and dials every known address. ``evidence.py`` turns each answer into ``Facts``, and
``decision.py`` returns one decision for them. ``start.py`` carries it out, and repeats until the node may vote or join.
"""
