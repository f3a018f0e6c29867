"""``leaderlease demo``: demonstrates an election, two crashes and a lease handover, using real processes."""
