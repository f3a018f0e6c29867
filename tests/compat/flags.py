"""Records a CLI command's flags and arguments, and detects backward-incompatible changes to them."""

from collections.abc import Iterator
from typing import Any

import click

from compat.promises import Problems
from leaderlease import ConfigError

NUMBERS = ("0", "1", "2.5", "100", "3600")
DURATIONS = ("50ms", "500ms", "3s", "1m30s", "PT1M30S", "1h", "24h", "never")
WORDS = ("yes", "off", "INFO", "JSON")
SAMPLES = (*NUMBERS, *DURATIONS, *WORDS)
"""Sample values tried with every flag. Later versions must accept each value that a release accepted."""


def walk(command: click.Command, words: tuple[str, ...] = ()) -> Iterator[tuple[str, click.Command]]:
    """Yield a command and all its subcommands, each with its full name."""
    yield " ".join(words), command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from walk(command.get_command(context, name), (*words, name))


def describe(command: click.Command) -> dict[str, Any]:
    """Return a description of a command's options, keyed by each flag name, and of its positional arguments."""
    options, arguments = {}, []
    for parameter in command.params:
        if isinstance(parameter, click.Argument):
            arguments.append(_describe_parameter(parameter))
        else:
            for name in (*parameter.opts, *parameter.secondary_opts):
                options[name] = _describe_parameter(parameter)
    return {"options": options, "arguments": arguments}


def _describe_parameter(parameter: click.Parameter) -> dict[str, Any]:
    kind, default, variables = parameter.type, parameter.default, parameter.envvar
    if parameter.multiple and isinstance(default, list) and len(default) == 1:
        (default,) = default
    # Without a default, the attribute depends on the version of click.
    has_default = isinstance(default, str | int | float) and default is not False
    found = {
        "type": kind.name,
        "default": default if has_default else None,
        "takes": parameter.nargs,
        "variables": [variables] if isinstance(variables, str) else list(variables or ()),
        "is_required": parameter.required,
        "is_multiple": parameter.multiple,
        "is_flag": getattr(parameter, "is_flag", False),
    }
    if isinstance(kind, click.Choice):
        found["choices"] = [str(choice) for choice in kind.choices]
    if getattr(kind, "min", None) is not None or getattr(kind, "max", None) is not None:
        found["range"] = [kind.min, kind.max]
    if not isinstance(kind, click.Path | click.File) and kind is not click.STRING:
        found["values"] = " ".join(value for value in SAMPLES if _accepts(parameter, value))
    return found


def _accepts(parameter: click.Parameter, value: str) -> bool:
    try:
        parameter.type.convert(value, parameter, None)
    except click.ClickException, ConfigError:
        return False
    return True


def lost(old: dict[str, Any], new: dict[str, Any], where: str) -> Problems:
    """Yield the backward-incompatible changes between the old and new descriptions of a command."""
    for name, option in old["options"].items():
        if name in new["options"]:
            yield from _parameter_lost(option, new["options"][name], f"{where} {name}")
        else:
            yield f"{where} {name}", "is gone"
    for name, option in new["options"].items():
        if option["is_required"] and name not in old["options"]:
            yield f"{where} {name}", "is new and required"
    for place, argument in enumerate(old["arguments"]):
        name = f"{where} argument {place + 1}"
        if place < len(new["arguments"]):
            yield from _parameter_lost(argument, new["arguments"][place], name)
        else:
            yield name, "is gone"
    for argument in new["arguments"][len(old["arguments"]) :]:
        if argument["is_required"]:
            yield where, "needs one more argument now"


def _parameter_lost(old: dict[str, Any], new: dict[str, Any], name: str) -> Problems:
    if new["is_required"] and not old["is_required"]:
        yield name, "is required now"
    for key in ("takes", "is_flag", "default"):
        if old[key] != new[key]:
            yield name, f"{key} is {new[key]!r} now, not {old[key]!r}"
    if old["is_multiple"] and not new["is_multiple"]:
        yield name, "can no longer be repeated"
    for variable in set(old["variables"]) - set(new["variables"]):
        yield name, f"is no longer read from {variable}"
    if "choices" in new:
        for choice in set(old.get("choices", ())) - set(new["choices"]):
            yield name, f"no longer accepts {choice}"
    if "values" in new:
        for value in set(old.get("values", "").split()) - set(new["values"].split()):
            yield name, f"no longer accepts {value}"
    old_min, old_max = old.get("range", [None, None])
    new_min, new_max = new.get("range", [None, None])
    if new_min is not None and (old_min is None or new_min > old_min):
        yield name, f"accepts nothing below {new_min} now"
    if new_max is not None and (old_max is None or new_max < old_max):
        yield name, f"accepts nothing above {new_max} now"
