"""Runs Paxos ballots and quorum reads, and stores the state shared by the node's other components."""
