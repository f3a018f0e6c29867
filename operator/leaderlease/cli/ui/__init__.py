"""The read-only web page that ``leaderlease ui`` serves on the user's machine.

The user's own command serves it on loopback, not the nodes. So it needs no login, and the nodes no further port.
"""
