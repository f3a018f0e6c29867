"""Runs ballots and quorum reads, and holds the state that the other parts of a node share."""
