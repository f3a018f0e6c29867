"""What the server needs from the part that answers requests for the Lease."""

from typing import Final, Protocol

from leaderlease.endpoint.messages import Refusal
from leaderlease.http.messages import Request, Response

BODY_BYTES_MAX: Final = 64 << 10
"""The largest body of a request that is answered here (L13)."""


class Local(Protocol):
    """Answers the requests that are not passed to the API server."""

    def serves(self, path: str) -> bool:
        """Return whether the request stays here (L17). ``path`` is decoded and has no query.

        The server calls this once for each request, before it reads the body.
        """

    async def handle(self, request: Request) -> Response:
        """Answer a request."""

    def refuse(self, refusal: Refusal) -> Response:
        """Return the answer to a request that the server itself refuses."""
