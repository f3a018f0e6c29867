"""When the endpoint claims, renews and releases its lease: a pure state machine (L1 to L12)."""
