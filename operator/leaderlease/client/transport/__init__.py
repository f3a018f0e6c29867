"""The client's transport layer, which manages endpoints, credentials, connections and failover."""
