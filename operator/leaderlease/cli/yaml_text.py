"""Prints data as YAML, with PyYAML's emitter.

``yaml.safe_dump`` first builds a node for each value, and decides for each one whether it needs quotes. That takes most
of the time for a long list, although its keys and most of its values repeat. Here each distinct value is judged once.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any, Final

import yaml
from yaml.representer import SafeRepresenter
from yaml.resolver import Resolver

SCALARS_MAX: Final = 1_024
"""The number of distinct values whose representation is remembered."""
_EMITTER: Final = getattr(yaml, "CSafeDumper", yaml.SafeDumper)
"""PyYAML may have been built without libyaml."""
_MAPPING_START: Final = yaml.MappingStartEvent(anchor=None, tag=None, implicit=True, flow_style=False)
_SEQUENCE_START: Final = yaml.SequenceStartEvent(anchor=None, tag=None, implicit=True, flow_style=False)


def yaml_text(content: Any) -> str:
    """Return one document in block style. ``content`` consists of dictionaries, lists and scalars."""
    emit: Callable[..., str] = yaml.emit
    try:
        return emit(_document(content), Dumper=_EMITTER, allow_unicode=True)
    except UnicodeEncodeError:  # libyaml cannot escape the surrogates in a path that is not UTF-8.
        return emit(_document(content), Dumper=yaml.SafeDumper, allow_unicode=True)


def _document(content: Any) -> Iterator[yaml.Event]:
    yield from (yaml.StreamStartEvent(), yaml.DocumentStartEvent())
    yield from _events(content)
    yield from (yaml.DocumentEndEvent(), yaml.StreamEndEvent())


def _events(content: Any) -> list[yaml.Event]:
    if isinstance(content, dict):
        events: list[yaml.Event] = [_MAPPING_START]
        for key, value in content.items():
            events.append(_scalar(key))
            events += _events(value)
        return [*events, yaml.MappingEndEvent()]
    if isinstance(content, list):
        return [_SEQUENCE_START, *(event for item in content for event in _events(item)), yaml.SequenceEndEvent()]
    return [_scalar(content)]


@lru_cache(maxsize=SCALARS_MAX, typed=True)
def _scalar(value: Any) -> yaml.ScalarEvent:
    node = SafeRepresenter().represent_data(value)
    assert isinstance(node, yaml.ScalarNode)
    resolve: Callable[..., str] = Resolver().resolve
    # A text that would be read as another type, such as `no` or `1.0`, gets quotes.
    may_be_plain = resolve(yaml.ScalarNode, node.value, (True, False)) == node.tag
    implicit = (may_be_plain, isinstance(value, str))
    return yaml.ScalarEvent(anchor=None, tag=node.tag, implicit=implicit, value=node.value, style=node.style)
