"""How long a proposer waits after its ballot has failed (S6).

A ballot succeeds if no higher Prepare arrives between its own Prepare and its Accept, which is one round trip later. So
whoever is outbid waits for that round trip, and then for a random time that grows with each failure. The rival's disk
needs no pause: a Prepare waits behind an Accept that is being written (R4).
"""

from typing import Final

from leaderlease.base.backoff import doubled

PAUSE_TRIPS_MAX: Final = 4
"""On a slow network, the random part of a pause grows to this many round trips."""


def pause_ms(failures: int, *, trip_ms: float, chance: float, first_ms: float, longest_ms: float) -> float:
    """Return the time until the next ballot.

    Args:
        failures: How many ballots have failed in a row.
        trip_ms: How long a majority takes to answer.
        chance: A random number from 0 to 1.
        first_ms, longest_ms: The bounds of the random part on a fast network.
    """
    first_ms, longest_ms = max(first_ms, trip_ms / 2), max(longest_ms, PAUSE_TRIPS_MAX * trip_ms)
    return 1 + trip_ms + chance * doubled(failures, first=first_ms, longest=longest_ms)
