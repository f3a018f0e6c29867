"""Refuses an argument that the name of its job omits. Of two calls that differ in it, one would be skipped.

Comparing the values of two calls was rejected. Few types can be compared, and the calls may be in different processes.
"""

import inspect
from annotationlib import Format
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NoReturn

from leaderlease.base.parsing.values import refuse
from leaderlease.client.jobs import task_queues
from leaderlease.client.jobs.fields import Template
from leaderlease.errors import ConfigError

_VARIABLE: Final = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
_ANY_CALL: Final = inspect.signature(lambda *args, **kwargs: None)


class Parameters:
    """The parameters of a job. Each has a field in the name, is ignored, or takes a task queue's own object.

    Raises:
        ConfigError: One is none of these, or a field or an item of ``ignored`` is no parameter.
    """

    def __init__(self, function: Callable[..., object], template: Template, ignored: tuple[str, ...]) -> None:
        self._function = function
        self._template = template
        self._ignored = ignored
        self._is_wrapper = hasattr(function, "__wrapped__")
        """Another decorator may take more than its function declares."""
        self.signature = _signature(function)
        declared = self.signature.parameters
        template.check_fields(self.signature)
        takes_any_name = self._is_wrapper or any(one.kind is one.VAR_KEYWORD for one in declared.values())
        for name in ignored:
            if name not in declared and not (takes_any_name and name.isidentifier()):
                refuse(
                    "ignore", name, f"a parameter of the job {template.text}: {', '.join(declared) or 'it has none'}"
                )
        for name, one in declared.items():
            is_left_to_call = one.kind in _VARIABLE or task_queues.may_take_context(function, name)
            if not (is_left_to_call or name in ignored or template.reads(name)):
                self._refuse(name, name)

    def check_call(self, args: tuple[object, ...], kwargs: Mapping[str, object]) -> None:
        """Check what the signature has left open.

        Raises:
            ConfigError: The name omits an argument.
            TypeError: The job does not take these arguments.
        """
        try:
            bound = self.signature.bind_partial(*args, **kwargs)
        except TypeError:
            if not self._is_wrapper:
                raise
            bound = _ANY_CALL.bind(*args, **kwargs)
        for parameter, given in bound.arguments.items():
            for field, name, value in _items(bound.signature.parameters[parameter], given):
                is_covered = parameter in self._ignored or name in self._ignored or self._template.reads(field)
                if not is_covered and not task_queues.is_context(value, self._function):
                    self._refuse(field, name)

    def _refuse(self, field: str, name: str) -> NoReturn:
        raise ConfigError(
            f"{self._template.text}: of two calls that differ in {field}, one would be skipped; add a field to the "
            f'key, such as {{{field}}} or {{{field}.id}}, or pass ignore=["{name}"] if all values mean the same work'
        )


def _items(parameter: inspect.Parameter, given: Any) -> Iterator[tuple[str, str, object]]:
    """Yield each argument of a parameter, after the field that would read it and the name that would ignore it."""
    name = parameter.name
    if parameter.kind is parameter.VAR_POSITIONAL:
        yield from ((f"{name}[{index}]", name, value) for index, value in enumerate(given))
    elif parameter.kind is parameter.VAR_KEYWORD:
        yield from ((f"{name}[{key}]", key, value) for key, value in given.items())
    else:
        yield name, name, given


def _signature(function: Callable[..., object]) -> inspect.Signature:
    try:
        # An annotation may name a type that only a type checker imports.
        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    except TypeError, ValueError:  # Some built-in functions have none.
        return _ANY_CALL
