"""The sans-I/O client session, which tracks which leases the client holds and how long they remain valid."""
