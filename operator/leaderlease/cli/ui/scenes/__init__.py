"""The scenes of "How Paxos decides": the code of ``paxos/`` on five nodes in memory, in virtual time.

A scene is only a list of inputs. Every vote and decision comes from ``paxos/``, and every sentence describes one that
took place. This package supplies what ``paxos/`` leaves to its caller: network, disks, clock and clients.

The node's engine is not used, because its pings, reads and ballot ceiling would hide the few messages that matter.
Paxos in JavaScript could differ from the product. Each request replays all inputs, so the server keeps no state.
"""
