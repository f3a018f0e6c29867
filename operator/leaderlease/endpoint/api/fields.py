"""What the decoders of request bodies return and raise."""

from typing import Final

import msgspec

from leaderlease.errors import conceal

GROUP: Final = "coordination.k8s.io"
API_VERSION: Final = f"{GROUP}/v1"
KIND: Final = "Lease"
QUOTED_CHARS_MAX: Final = 400
"""The most characters of a request that a message quotes. The path of a Lease with the longest name fits."""


class Fields(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a Lease or a patch that the endpoint reads. Text that is absent is empty, unless stated otherwise.

    Attributes:
        version: ``metadata.resourceVersion``.
        holder: Empty if it is null, and None if it is absent.
        duration_s: 0 if it is null, and None if it is absent.
    """

    api_version: str
    kind: str
    namespace: str
    name: str
    version: str
    has_spec: bool
    holder: str | None
    duration_s: int | None


class MalformedError(Exception):
    """A request body cannot be read, or its meaning is in doubt."""


def quoted(text: str) -> str:
    """Return text from a request as one printable line of limited length, with tokens hidden."""
    text = conceal(text)
    return repr(text[:QUOTED_CHARS_MAX]) + ("..." if len(text) > QUOTED_CHARS_MAX else "")
