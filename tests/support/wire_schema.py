"""Describes every message of the protocol as text. ``python tests/support/wire_schema.py`` prints it."""

from typing import Any, get_args

from msgspec import inspect

from leaderlease.wire.codec import PeerMessage
from leaderlease.wire.session import ClientMessage, NodeMessage

SENDERS = {"client": ClientMessage, "node": NodeMessage, "peer": PeerMessage}


def describe() -> list[str]:
    """Return one line for each message and for each field: sender, tag, position, name and type."""
    lines = []
    for sender, union in SENDERS.items():
        messages: list[Any] = [inspect.type_info(kind) for kind in get_args(union)]
        for message in sorted(messages, key=lambda message: str(message.tag)):
            lines += _lines(f"{sender} {message.tag}", message)
    return lines


def _lines(path: str, kind: Any) -> list[str]:
    match kind:
        case inspect.StructType() | inspect.NamedTupleType() | inspect.DataclassType():
            lines = [path]
            for position, field in enumerate(kind.fields):
                lines += _lines(f"{path}.{position}:{field.name}{'' if field.required else '?'}", field.type)
            return lines
        case inspect.UnionType():
            return [line for one in kind.types for line in _lines(path, one)]
        case inspect.TupleType():
            return [line for at, one in enumerate(kind.item_types) for line in _lines(f"{path}[{at}]", one)]
        case inspect.CollectionType():
            return _lines(f"{path}[]", kind.item_type)
        case inspect.EnumType():
            return [f"{path} = {member.value}" for member in kind.cls]
    return [f"{path} {type(kind).__name__.removesuffix('Type').lower()}"]


if __name__ == "__main__":
    print(*describe(), sep="\n")
