"""``leaderlease run`` runs a command while holding a lease. A watchdog stops the command before the lease expires."""
