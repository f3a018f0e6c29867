"""The wire protocol: frames, and the messages between clients and nodes."""
