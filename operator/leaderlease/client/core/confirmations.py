"""Pure logic for calls that wait until a majority confirms a held lease again (``Client.renew``).

- Only a message that the client built after the call began can confirm the lease. Its sequence number shows that. The
  answer may come through any of the session's connections.
- A call is answered negatively as soon as the lease is no longer held.
- While a call waits, the client hurries, whatever the lease duration. It renews at once on every connection in use,
  repeats a renewal that failed after ``HURRY_MS``, and also asks other nodes if its own is silent that long.
"""

from typing import TYPE_CHECKING, Final

from leaderlease.client.core.campaign import Campaign, Phase

if TYPE_CHECKING:
    from asyncio import Future

HURRY_MS: Final = 100
"""How long a waiting call relies on a silent node, and the shortest interval between two attempts that failed."""
SEARCH_MS: Final = 300
"""While a call waits, the client tries every other node within this time."""


class Confirmation:
    """One call that waits for a renewal.

    Attributes:
        after: The sequence number of the last message that was built before the call began.
        owner: The future on which the SDK waits for the outcome. The core never uses it.
    """

    __slots__ = ("after", "campaign", "owner")

    def __init__(self, campaign: Campaign, after: int) -> None:
        self.campaign = campaign
        self.after = after
        self.owner: Future[bool] | None = None

    @property
    def outcome(self) -> bool | None:
        """Whether the lease was confirmed, or None if that is not decided yet."""
        belief = self.campaign.belief
        if self.campaign.phase is not Phase.HELD or belief is None:
            return False
        return True if belief.seq > self.after else None


class Confirmations:
    """The calls that wait for a renewal.

    Attributes:
        waiting: The calls for each lease, oldest first.
        newest: ``Confirmation.after`` of the latest call. Only a message with a higher number serves every call.
    """

    def __init__(self) -> None:
        self.waiting: dict[Campaign, dict[Confirmation, None]] = {}
        self.newest = 0

    def add(self, campaign: Campaign, after: int) -> Confirmation:
        """Start waiting for a renewal of ``campaign`` by a message with a sequence number above ``after``."""
        confirmation = Confirmation(campaign, after)
        self.waiting.setdefault(campaign, {})[confirmation] = None
        self.newest = after
        return confirmation

    def remove(self, confirmation: Confirmation) -> None:
        """Stop waiting. Do nothing if the call was already answered."""
        calls = self.waiting.get(confirmation.campaign, {})
        calls.pop(confirmation, None)
        if not calls:
            self.waiting.pop(confirmation.campaign, None)

    def take_decided(self, campaign: Campaign) -> list[tuple[Confirmation, bool]]:
        """Remove and return the calls for ``campaign`` that can be answered now, each with its outcome."""
        decided = [(call, outcome) for call in self.waiting.get(campaign, ()) if (outcome := call.outcome) is not None]
        for call, _ in decided:
            self.remove(call)
        return decided
