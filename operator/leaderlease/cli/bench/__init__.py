"""The scenarios and load generators of ``leaderlease bench``."""
