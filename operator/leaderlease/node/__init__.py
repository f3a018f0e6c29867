"""The quorum node, including its protocol engine, peer connections, client sessions and HTTP endpoints."""
