"""What a client believes after each renewal, told as it changes.

``e2e/harness/many.py`` copies this file into pods, so it imports nothing of the tests.
"""

from collections.abc import Callable

from leaderlease.client.core.campaign import Campaign, Do
from leaderlease.client.core.clock import Instant

Renewed = Callable[[Campaign, float, float], None]
"""Gets the campaign, until when it may be believed, and when that was decided, by CLOCK_BOOTTIME in ms."""


def tell_renewals(on_renewed: Renewed) -> None:
    """Have every change of a belief told, with the reading of the clock that decided that it is in time.

    A busy machine may let this process wait between that reading and the call.
    """
    renewed = Campaign.renewed

    def told(campaign: Campaign, seq: int, basis: Instant, now: Instant) -> tuple[Do, ...]:
        before = campaign.belief
        steps = renewed(campaign, seq, basis, now)
        if campaign.belief is not None and campaign.belief is not before:
            on_renewed(campaign, campaign.belief.basis.boot_ms + campaign.belief.validity_ms, now.boot_ms)
        return steps

    Campaign.renewed = told  # type: ignore[method-assign]
