"""What a client may believe about its leases: one session, without sockets."""
