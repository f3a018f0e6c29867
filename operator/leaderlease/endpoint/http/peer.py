"""One side of an HTTP/1.1 connection: its socket and its parser."""

import asyncio
from functools import lru_cache
from typing import Final

import h11

from leaderlease.base.http.messages import Response
from leaderlease.base.http.server import reason_phrase
from leaderlease.endpoint.http.channel import Channel
from leaderlease.endpoint.http.turns import Turns

HEAD_BYTES_MAX: Final = 256 << 10
"""The largest first line and headers of a message, with room for long selectors, tokens and warnings."""
HEADS_KEPT: Final = 16
"""How many heads of responses are reused. Few differ, and h11 takes long to validate one."""

_END: Final = h11.EndOfMessage()


class Peer:
    """A client of the endpoint, or the API server.

    Args:
        role: The endpoint's own role on this connection.
    """

    def __init__(self, channel: Channel, role: type[h11.CLIENT] | type[h11.SERVER]) -> None:
        self.channel = channel
        self.http = h11.Connection(role, max_incomplete_event_size=HEAD_BYTES_MAX)

    @property
    def is_reusable(self) -> bool:
        """Whether request and response are complete, and another request may follow."""
        return self.http.our_state is h11.DONE and self.http.their_state is h11.DONE

    async def next_event(self, turns: Turns) -> object:
        """Return the next event of h11, and read as much as that needs."""
        while (event := self.http.next_event()) is h11.NEED_DATA:
            self.http.receive_data(await self.channel.read(turns))
        return event

    async def next_event_before(self, deadline: float) -> object:
        """Like ``next_event``, but without turns. Raise ``TimeoutError`` at ``deadline`` on the loop's clock."""
        while (event := self.http.next_event()) is h11.NEED_DATA:
            async with asyncio.timeout_at(deadline):
                self.http.receive_data(await self.channel.read())
        return event

    def encode(self, event: h11.Event) -> bytes:
        """Return the bytes for an event, which then counts as sent."""
        return self.http.send(event) or b""

    async def respond(self, response: Response, *, method: bytes) -> None:
        """Send a whole response. If the request has not been read to its end, announce that the connection closes."""
        headers = (
            (b"Content-Type", response.content_type),
            (b"Content-Length", b"%d" % len(response.body)),
            (b"Cache-Control", b"no-store"),
            *response.headers,
        )
        if self.http.their_state in (h11.SEND_BODY, h11.ERROR):
            headers += ((b"Connection", b"close"),)
        body = [] if method == b"HEAD" else [h11.Data(data=response.body)]
        await self.channel.write(b"".join(map(self.encode, (_head(response.status, headers), *body, _END))))


@lru_cache(maxsize=HEADS_KEPT)
def _head(status: int, headers: tuple[tuple[bytes, bytes], ...]) -> h11.Response:
    return h11.Response(status_code=status, headers=list(headers), reason=reason_phrase(status))
