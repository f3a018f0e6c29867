"""How a session reaches the nodes: endpoints, credentials, connections and failover."""
