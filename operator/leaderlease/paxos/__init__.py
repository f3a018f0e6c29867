"""The pure protocol logic, without I/O, clocks or randomness. The specification is ``docs/protocol.md``."""
