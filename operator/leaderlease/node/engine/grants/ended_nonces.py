"""Ends the renewals of a nonce at whichever node serves it, now or later (S7).

The holder's node may be hung or out of reach, and the holder may move. So every member remembers the order until its
timer ends. It confirms no renewal of that holder, and repeats the order to a node that asks for a renewal or a promise.
The holder needs a majority, and a majority has the order.

A member also refuses new requests with that nonce for as long as it remembers it (S20). A node that the releasing
client has left may still carry out the release, and cannot tell a new term from the one that was meant.

Nothing here stops a timer: the holder may still be working.
"""

from collections import OrderedDict
from functools import partial
from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.grants.leases import Leases
from leaderlease.paxos.messages import Prepare, Renew, StepDown
from leaderlease.wire.session import nonce_hash

ORDERS_MAX: Final = 65_536
"""Maximum number of leases for which a member remembers an order. It forgets the oldest one first."""
AWAIT_VALUE_MS: Final = 15_000
"""How long a member remembers an order for a value that it lacks. Members compare their registers more often."""
NONCES_MAX: Final = 16_384
"""Maximum number of ended nonces that a member remembers, in about 2 MB. It forgets the oldest one first."""


class EndedNonces:
    """The orders to stop renewing a holder that this member has received."""

    def __init__(self, driver: Driver, leases: Leases) -> None:
        self._driver = driver
        self._leases = leases
        self._orders: dict[str, StepDown] = {}
        self._ended: OrderedDict[int, None] = OrderedDict()
        """A hash of the key and the nonce of each recent order."""

    def has_ended(self, key: str, nonce: str) -> bool:
        """Return whether this member remembers an order for a nonce."""
        return bool(self._ended) and nonce_hash(key + nonce) in self._ended

    def end(self, key: str, nonce: str, term: int = 0) -> None:
        """Tell all members to end the requests and renewals of a nonce. ``term`` is 0 if none is known."""
        order = StepDown(key=key, successor="", term=term, nonce=nonce)
        self._driver.broadcast(order)
        self.on_order(order)

    def on_order(self, order: StepDown) -> None:
        """End the requests and renewals of a nonce at this node, and remember the order."""
        self._leases.end_for_others(order.key, order.nonce, order.term)
        self._ended[nonce_hash(order.key + order.nonce)] = None
        if len(self._ended) > NONCES_MAX:
            self._ended.popitem(last=False)
        if order.term and self._is_news(order):
            if len(self._orders) >= ORDERS_MAX:
                del self._orders[next(iter(self._orders))]
            self._orders[order.key] = order
            self._forget_after(self._remaining_ms(order) or AWAIT_VALUE_MS, order)

    def on_renew(self, origin: str, message: Renew) -> list[int]:
        """Repeat the orders for the leases that a node still renews, and return their positions in ``message``."""
        ended = []
        for position, item in enumerate(message.items if self._orders else ()):
            order = self._orders.get(item.key)
            if order is not None and self._remaining_ms(order):
                self._driver.reply(origin, order)
                ended.append(position)
        return ended

    def on_prepare(self, origin: str, message: Prepare) -> None:
        """Repeat the order to a node whose ballot would continue the term. It gets the order before the promise."""
        order = self._orders.get(message.key)
        if order is not None and order.nonce == message.nonce and (self._remaining_ms(order) or self._lacks(order)):
            self._driver.reply(origin, order)

    def _lacks(self, order: StepDown) -> bool:
        """Return whether this member has missed the grant of the term that an order ends."""
        register = self._driver.acceptor.registers.get(order.key)
        return register is None or register.value is None or register.value.term < order.term

    def _is_news(self, order: StepDown) -> bool:
        """Return whether an order replaces the known one. A late order must not displace that of a later term."""
        known = self._orders.get(order.key)
        return known is None or (known != order and (known.term <= order.term or self._remaining_ms(order) > 0))

    def _remaining_ms(self, order: StepDown) -> int:
        """Return the time left on this member's timer for the term that an order ends."""
        register = self._driver.acceptor.registers.get(order.key)
        value = register.value if register is not None else None
        if register is None or value is None or (value.term, value.nonce) != (order.term, order.nonce):
            return 0
        return register.remaining_ms(self._driver.ports.now_ms()) or 0

    def _forget_after(self, delay_ms: int, order: StepDown) -> None:
        self._driver.ports.call_later(delay_ms, partial(self._forget_if_over, order))

    def _forget_if_over(self, order: StepDown) -> None:
        if self._orders.get(order.key) is not order:
            return
        if remaining_ms := self._remaining_ms(order):
            self._forget_after(remaining_ms, order)
        else:
            del self._orders[order.key]
