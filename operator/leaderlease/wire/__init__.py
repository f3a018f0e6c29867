"""The wire protocol: framing, the messages between clients and nodes, and TLS."""
