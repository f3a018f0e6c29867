"""Keeps the other users of the machine out of the page. Every address begins with a random secret.

The secret is in the path, so the page's relative links carry it. Jupyter's cookie was rejected: a browser sends a
cookie to every port of the host, and so to any server of another user.
"""

import dataclasses
import html
import secrets
from typing import Final

from leaderlease.base.http.messages import Request, Response, error_response

SECRET_BYTES: Final = 16
SCRIPT: Final = "/static/address.js"
"""The only path that needs no secret. With this script, a browser that has opened the page finds it again."""
ADVICE: Final = (
    "open the whole address that `leaderlease ui` or `kubectl leaderlease ui` has printed; it contains a secret, which "
    "changes at each start"
)
REFUSAL_PAGE: Final = f"""<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>No access · LeaderLease</title>
<script type="module" src="{SCRIPT}"></script>
<main id="refusal">
  <h1>This address lacks the current secret</h1>
  <p>To see the page, {html.escape(ADVICE).replace("`", '"')}.</p>
</main>
</html>
"""


def new_secret() -> str:
    """Return a secret that a terminal takes as part of a link."""
    return secrets.token_hex(SECRET_BYTES)


def admit(request: Request, secret: str) -> Request | Response:
    """Return the request without the secret in its path, or else the answer to it."""
    if request.path == SCRIPT:
        return request
    given, slash, rest = request.path.removeprefix("/").partition("/")
    if not (given.isascii() and secrets.compare_digest(given, secret)):
        if "text/html" in request.headers.get("accept", ""):
            return Response(403, REFUSAL_PAGE.encode(), b"text/html; charset=utf-8")
        return error_response(403, f"this address lacks the current secret; {ADVICE}")
    if not slash:  # Relative links would lose the secret.
        return Response(307, b"", headers=[(b"location", f"/{secret}/".encode())])
    return dataclasses.replace(request, path=f"/{rest}")
