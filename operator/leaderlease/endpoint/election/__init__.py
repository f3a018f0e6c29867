"""When the endpoint claims, renews and releases its lease: a pure state machine (L1 to L12).

The sidecar's state machine would release while a program still believes that it leads: these cannot be told to stop.
They sleep up to 33 s between reads, so they wait in no queue. Holding back a GET would be unsafe too, because a failed
client-go leader still believes during the GET before its release.
"""
