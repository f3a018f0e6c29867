"""Reads the status of a custom resource into its type, whoever wrote it.

The status is the operator's memory, but another release or a person may have changed it. So reading never fails:

- An unknown field is ignored.
- A value that does not fit its type counts as absent, and the values around it are kept.
- An object that then lacks a required field counts as absent, too.
"""

import contextlib
from collections.abc import Mapping
from types import UnionType
from typing import Annotated, Any, Final, get_args, get_origin

import msgspec

_DATE: Final = (
    r"(?!..([02468][^048]|[13579][^26])-02-29)"  # only a leap year has this day
    r"[12][0-9]{3}-(?!02-3|(0[469]|11)-31)(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])"
)
_HOUR_MINUTE: Final = r"([01][0-9]|2[0-3]):[0-5][0-9]"
Time = Annotated[str, msgspec.Meta(pattern=rf"^{_DATE}T{_HOUR_MINUTE}:[0-5][0-9](\.[0-9]+)?(Z|[+-]{_HOUR_MINUTE})\Z")]
"""A timestamp with a zone. It is not a ``datetime``, because it must be written back as it was read."""


class StatusPart(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True, gc=False):
    """A status, or an object in it.

    A field that has its default is not written. So the default is None where 0, "" or an empty list is written.
    """


def read_status[Part: StatusPart](body: Mapping[str, Any] | None, kind: type[Part]) -> Part:
    """Return all that can be read of the status of an object. It is empty if the object is missing or new."""
    found: Part | None = _readable((body or {}).get("status") or {}, kind)
    return kind() if found is None else found


def _readable(value: Any, kind: Any) -> Any:
    """Return ``value`` as a ``kind``, without the parts that do not fit, or None if that is impossible."""
    with contextlib.suppress(msgspec.ValidationError):
        return msgspec.convert(value, kind)
    if isinstance(kind, UnionType):
        kind, _none = get_args(kind)
    if isinstance(value, list) and get_origin(kind) is list:
        return [item for one in value if (item := _readable(one, *get_args(kind))) is not None]
    if not (isinstance(value, dict) and isinstance(kind, type) and issubclass(kind, StatusPart)):
        return None
    found = {}
    for field in msgspec.structs.fields(kind):
        if (part := _readable(value.get(field.encode_name), field.type)) is not None:
            found[field.name] = part
        elif field.required:
            return None
    return kind(**found)
