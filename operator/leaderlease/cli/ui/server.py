"""The routes of the page: its files, and the JSON that its scripts read. No route changes anything.

Every response is short, and the scripts poll. A browser opens only six connections to one server, so a stream for each
tab would block the seventh tab.
"""

from collections.abc import Awaitable
from importlib.resources import files
from pathlib import PurePath
from typing import Final

from leaderlease.base.http.messages import QUOTED_CHARS_MAX, HttpError, Request, Response, json_response
from leaderlease.base.http.origin import check_same_origin
from leaderlease.base.http.router import GET, Route, Router
from leaderlease.base.parsing.names import parse_lease
from leaderlease.cli.ui.answers import Answers
from leaderlease.cli.ui.monitor import Monitor
from leaderlease.cli.ui.scenes.api import catalog, play
from leaderlease.cli.ui.secret import admit
from leaderlease.errors import ConfigError

CONTENT_TYPES: Final = {
    ".html": b"text/html; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".svg": b"image/svg+xml",
}
POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
HEADERS: Final = (
    (b"content-security-policy", POLICY.encode()),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"no-referrer"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"cross-origin-opener-policy", b"same-origin"),
)
"""The headers of every response. The page runs only its own files, connects only here, and cannot be framed."""


class Site:
    """Answers the requests of browsers. All routes are below ``/SECRET``."""

    def __init__(self, monitor: Monitor, answers: Answers, secret: str) -> None:
        self._secret = secret
        self._monitor = monitor
        self._answers = answers
        self._files = {
            file.name: (file.read_bytes(), CONTENT_TYPES[suffix])
            for file in (files("leaderlease.cli.ui") / "static").iterdir()
            if (suffix := PurePath(file.name).suffix) in CONTENT_TYPES
        }
        self._router: Router[Response | Awaitable[Response]] = Router(
            [
                Route(GET, "/", lambda request: self._file(request, "index.html")),
                Route(GET, "/static/NAME", self._file),
                Route(GET, "/api/state?cursor=TEXT", self._state),
                Route(GET, "/api/why?name=NAME", self._why),
                Route(GET, "/api/scenes", lambda request: json_response(200, catalog())),
                Route(GET, "/api/scenes/play", lambda request: json_response(200, play(request.query))),
            ]
        )

    async def handle(self, request: Request) -> Response:
        """Return the response to a request. Errors have the security headers, too."""
        try:
            check_same_origin(request)
            admitted = admit(request, self._secret)
            answer = self._router.handle(admitted) if isinstance(admitted, Request) else admitted
            response = answer if isinstance(answer, Response) else await answer
        except HttpError as error:
            response = error.response()
        except ConfigError as error:
            response = HttpError(400, str(error)).response()
        response.headers += HEADERS
        return response

    def _file(self, request: Request, name: str) -> Response:
        if name not in self._files:
            raise HttpError(404, f"file {name[:QUOTED_CHARS_MAX]!r} does not exist")
        return Response(200, *self._files[name])

    def _state(self, request: Request) -> Response:
        return json_response(200, self._monitor.state(request.query.get("cursor", "")))

    async def _why(self, request: Request) -> Response:
        return json_response(200, await self._answers.about(parse_lease(request.query.get("name", ""))))
