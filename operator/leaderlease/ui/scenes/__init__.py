"""The scenes of "How Paxos decides": the code of ``paxos/`` on five nodes in memory, in virtual time.

A scene is only a list of inputs. Every vote and decision comes from ``paxos/``, and every sentence describes one that
took place. This package supplies what ``paxos/`` leaves to its caller: network, disks, clock and clients.
"""
