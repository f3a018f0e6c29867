"""Decodes the JSON body of a request."""

import contextlib
import json

import msgspec

from leaderlease.base.http.messages import HttpError


def decode_body[Body](body: bytes, kind: type[Body], example: str) -> Body:
    """Return the fields of a request, or raise ``HttpError``. The content type is ignored, so ``curl -d`` works."""
    with contextlib.suppress(msgspec.DecodeError, UnicodeError, RecursionError):
        return msgspec.json.decode(body, type=kind)
    try:
        # This slower parser keeps invalid Unicode, so that the error can name the key.
        return msgspec.convert(json.loads(body.decode(errors="surrogateescape")), kind)
    except (json.JSONDecodeError, msgspec.ValidationError, UnicodeError, RecursionError) as error:
        raise HttpError(400, f"invalid request body ({error}); expected JSON such as {example}") from None
