"""What every connection needs, whatever it carries: DNS, TLS, listening sockets and readable errors."""
