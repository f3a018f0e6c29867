"""A hook that reports a lease's new expiry time after each renewal.

``e2e/harness/many.py`` copies this file into pods, so it must not import other test modules.
"""

from collections.abc import Callable

from leaderlease.client.core.campaign import Campaign, Do
from leaderlease.client.core.clock import Instant

Renewed = Callable[[Campaign, float, float], None]
"""A callback that gets the campaign, the end of its validity and the renewal time (CLOCK_BOOTTIME, in ms)."""


def tell_renewals(on_renewed: Renewed) -> None:
    """Call ``on_renewed`` after each renewal with the campaign, the new expiry time and the time of the renewal.

    On a busy machine, the callback may run noticeably later than the renewal.
    """
    renewed = Campaign.renewed

    def told(campaign: Campaign, seq: int, basis: Instant, now: Instant) -> tuple[Do, ...]:
        before = campaign.belief
        steps = renewed(campaign, seq, basis, now)
        if campaign.belief is not None and campaign.belief is not before:
            on_renewed(campaign, campaign.belief.basis.boot_ms + campaign.belief.validity_ms, now.boot_ms)
        return steps

    Campaign.renewed = told  # type: ignore[method-assign]
