"""Quorum membership changes, and replication of Paxos registers between members."""
