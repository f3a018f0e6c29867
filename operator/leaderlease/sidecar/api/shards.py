"""Parses the requests about a shard."""

from typing import Final

import msgspec

from leaderlease.conventions.sets import SHARDS_MAX, shard_of
from leaderlease.errors import ConfigError
from leaderlease.http.messages import HttpError, Request
from leaderlease.parsing.names import parse_term
from leaderlease.parsing.values import refuse

EXPECTED: Final = 'the release of a shard needs JSON such as {"shard": 3, "term": 7}, or ?shard=3&term=7'


class _Body(msgspec.Struct):
    """Other keys are ignored, so that an application can send back an event or an item of ``mine``."""

    shard: int | None = None
    term: int | None = None


def shard_and_term(request: Request, count: int) -> tuple[int, int]:
    """Return what a release names in its body, or else in its query. ``count`` is 0 if it is not known yet.

    Raises:
        HttpError: A field is missing or invalid.
    """
    try:
        body = msgspec.json.decode(request.body.strip() or b"{}", type=_Body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise HttpError(400, f"invalid request body ({error}); {EXPECTED}") from None
    shard = _field(request, "shard", body.shard)
    term = _field(request, "term", body.term)
    try:
        return parse_shard(shard, count), parse_term(term)
    except ConfigError as error:
        raise HttpError(400, str(error)) from None


def parse_shard(text: str, count: int) -> int:
    """Return the number of a shard, or raise ``ConfigError``. ``count`` is 0 if it is not known yet."""
    count = count or SHARDS_MAX
    if (number := shard_of(text, count)) is None:
        refuse("shard", text, f"from 0 to {count - 1}")
    return number


def _field(request: Request, name: str, in_body: int | None) -> str:
    text = request.query.get(name, "") if in_body is None else str(in_body)
    if not text:
        raise HttpError(400, f"{name} is required; {EXPECTED}")
    return text
