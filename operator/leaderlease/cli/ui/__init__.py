"""The read-only web page that ``leaderlease ui`` serves on the user's machine.

The user's own command serves it on loopback, not the nodes. So a secret in its address replaces a login, and the
nodes need no further port.
"""
