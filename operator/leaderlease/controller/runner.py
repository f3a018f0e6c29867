"""Runs the operator's HTTP servers so that neither answers nor log lines repeat the headers of a request."""

from aiohttp import web
from aiohttp.http import HttpProcessingError


class Runner(web.AppRunner):
    """Runs an application without an access log. Invalid HTTP is refused, but not quoted as aiohttp would do."""

    async def _make_server(self) -> web.Server:
        made = await super()._make_server()
        return _Server(made.request_handler, request_factory=made.request_factory)


class _Server(web.Server):
    def __call__(self) -> web.RequestHandler:
        """Return the protocol of a new connection."""
        # aiohttp documents None as "no access log", but its annotation lacks it.
        return _Connection(self, loop=self._loop, access_log=None)  # type: ignore[arg-type]


class _Connection(web.RequestHandler):
    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        """Answer a request that failed. The parser's errors quote header lines, so only their type is shown."""
        if not isinstance(exc, HttpProcessingError):
            return super().handle_error(request, status, exc, message)
        text = f"not a valid HTTP/1.1 request: {type(exc).__name__}"
        self.logger.debug("%s: %s", request.remote, text)
        response = web.Response(status=status, text=f"{text}\n")
        response.force_close()
        return response
