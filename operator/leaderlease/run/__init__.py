"""``leaderlease run``: a command that runs while its lease is held, and the watchdog that ends it in time."""
