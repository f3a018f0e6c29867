"""Routes HTTP requests to handlers by method and path."""

from collections.abc import Callable, Sequence
from typing import Final

from leaderlease.base.http.messages import QUOTED_CHARS_MAX, HttpError, Request

GET: Final = ("GET", "HEAD")
POST: Final = ("POST",)


def split_path(path: str) -> list[str]:
    """Split a path at every slash. The first segment of an absolute path is empty."""
    return path.split("/")


class Route[Result]:
    """Maps a set of HTTP methods and a path pattern to a handler.

    Args:
        pattern: A path such as ``/v1/leases/NAME/verify?term=N``. An uppercase segment is a placeholder that matches
            any segment. The query string only documents the route and is ignored when matching.
        handler: Called with the request and one keyword argument per placeholder (``name`` in the example).
    """

    def __init__(self, methods: Sequence[str], pattern: str, handler: Callable[..., Result]) -> None:
        self.methods = methods
        self.pattern = pattern
        self.handler = handler
        self._segments = split_path(pattern.partition("?")[0])

    def match(self, segments: Sequence[str]) -> dict[str, str] | None:
        """Return the handler's keyword arguments, or None if the path does not match."""
        if len(segments) != len(self._segments):
            return None
        arguments = {}
        for expected, given in zip(self._segments, segments, strict=True):
            if expected.isupper():
                arguments[expected.lower()] = given
            elif expected != given:
                return None
        return arguments


class Router[Result]:
    """Dispatches each request to the matching route.

    Args:
        split: Splits a path into segments. A server whose segments can contain a slash passes its own function.
        conceal: Removes secrets from a path before an error quotes it.

    Attributes:
        patterns: The pattern of each route, without duplicates.
    """

    def __init__(
        self,
        routes: Sequence[Route[Result]],
        *,
        split: Callable[[str], list[str]] = split_path,
        conceal: Callable[[str], str] = str,
    ) -> None:
        self._routes = routes
        self._split = split
        self._conceal = conceal
        self.patterns = list(dict.fromkeys(route.pattern for route in routes))

    def handle(self, request: Request) -> Result:
        """Call the handler of the first route that matches the request's path and method.

        Raises:
            HttpError: With status 404 if no route matches the path, or 405 if no matching route accepts the method. For
                405, the Allow header lists every matching route's methods. Handlers may also raise this error.
        """
        segments = self._split(request.path)
        methods: list[str] = []
        for route in self._routes:
            if (arguments := route.match(segments)) is None:
                continue
            if request.method in route.methods:
                return route.handler(request, **arguments)
            methods.extend(route.methods)
        path = self._conceal(request.path)[:QUOTED_CHARS_MAX]
        if not methods:
            raise HttpError(404, f"path {path!r} does not exist; valid paths are {', '.join(self.patterns)}")
        allowed = ", ".join(dict.fromkeys(methods))
        text = f"{request.method[:QUOTED_CHARS_MAX]} is not allowed for {path!r}; use {allowed}"
        raise HttpError(405, text, [(b"allow", allowed.encode())])
