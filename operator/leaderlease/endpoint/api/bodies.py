"""Turns a PUT or PATCH into a ``Write`` (L13).

A body that is misread as a release would admit a second leader, while a refused release only delays the next one.
So every doubt ends in a refusal.
"""

from collections.abc import Callable
from typing import Final

from leaderlease.base.http.messages import Request
from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.api import json_body, protobuf
from leaderlease.endpoint.api.fields import API_VERSION, KIND, Fields, MalformedError, quoted
from leaderlease.endpoint.http.server import BODY_BYTES_MAX
from leaderlease.endpoint.messages import Refusal, Write

JSON: Final = "application/json"
DECODERS: Final[dict[str, dict[str, Callable[[bytes], Fields]]]] = {
    "PUT": {JSON: json_body.decode, protobuf.MEDIA_TYPE: protobuf.decode},
    "PATCH": {
        "application/merge-patch+json": json_body.decode,
        "application/strategic-merge-patch+json": json_body.decode,
        JSON: json_body.decode,
    },
}
"""The media types of each method. A PUT may not carry a patch: an absent holder would turn into a release."""
INT32: Final = range(-(1 << 31), 1 << 31)


def read_write(request: Request, serve_as: str) -> Write | Refusal:
    """Return what a PUT or PATCH for the Lease ``serve_as`` asks for, or why it cannot be read."""
    if "dryRun" in request.query:
        return Refusal(Code.DRY_RUN, "dryRun is not supported, because only a real write shows who would be elected")
    if len(request.body) > BODY_BYTES_MAX:
        return Refusal(Code.TOO_LARGE, f"the body has {len(request.body)} bytes; the limit is {BODY_BYTES_MAX}")
    encoding = request.headers.get("content-encoding", "").strip()
    if encoding.lower() not in ("", "identity"):
        message = f"Content-Encoding {quoted(encoding)} is not supported; send the body uncompressed"
        return Refusal(Code.UNSUPPORTED_MEDIA_TYPE, message)
    decoders = DECODERS[request.method]
    media_type = request.headers.get("content-type", "").partition(";")[0].strip().lower() or JSON
    if media_type not in decoders:
        message = f"Content-Type {quoted(media_type)} is not supported for {request.method}; use {', '.join(decoders)}"
        return Refusal(Code.UNSUPPORTED_MEDIA_TYPE, message)
    try:
        return _write(decoders[media_type](request.body), serve_as, is_patch=request.method == "PATCH")
    except MalformedError as error:
        return Refusal(Code.MALFORMED, str(error))


def _write(fields: Fields, serve_as: str, *, is_patch: bool) -> Write:
    namespace, _, name = serve_as.partition("/")
    for field, given, expected in (
        ("apiVersion", fields.api_version, API_VERSION),
        ("kind", fields.kind, KIND),
        ("metadata.namespace", fields.namespace, namespace),
        ("metadata.name", fields.name, name),
    ):
        if given not in ("", expected):
            raise MalformedError(f"{field} is {quoted(given)}; on this path it must be {expected!r}")
    if fields.duration_s is not None and fields.duration_s not in INT32:
        raise MalformedError(f"spec.leaseDurationSeconds is {fields.duration_s}; it must fit in 32 bits")
    if not is_patch and not fields.has_spec:
        raise MalformedError("the body of a PUT must have a spec; to release the Lease, send an empty holderIdentity")
    holder = fields.holder if is_patch else fields.holder or ""
    return Write(holder=holder, duration_s=fields.duration_s, version=fields.version)
