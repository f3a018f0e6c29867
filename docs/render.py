"""Renders docs/crd-reference.md from manifests/crd/*.yaml; ``make docs`` runs it, and a test compares."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import yaml

ROOT: Final = Path(__file__).parents[1]
SOURCES: Final = ("leaderleases", "leaderquorums")
TARGET: Final = ROOT / "docs" / "crd-reference.md"
HEAD: Final = """\
# Resources

`kubectl explain` shows the same fields. The API server refuses invalid values with a message that says what is allowed.
"""
STANDARD: Final = {"conditions": "list of Kubernetes `Condition`", "podSelector": "Kubernetes `LabelSelector`"}
"""Fields whose types Kubernetes documents."""


def shown(text: str) -> str:
    """Return a text for a cell of a table."""
    return " ".join(text.split()).replace("|", "\\|")


def kind_of(schema: dict[str, Any]) -> str:
    """Name the type of a field, with its enumeration or bounds."""
    kind = str(schema.get("type", "object"))
    if kind == "array":
        items = schema.get("items", {})
        limits = f", {schema.get('minItems', 0)} to {schema['maxItems']}" if "maxItems" in schema else ""
        return f"list of {items.get('type', 'object')}s{limits}"
    if "additionalProperties" in schema:
        return f"map of {schema['additionalProperties'].get('type', 'object')}s"
    if schema.get("x-kubernetes-int-or-string"):
        return f"integer, {schema['minimum']} to {schema['maximum']}, or string"
    if "enum" in schema:
        return " \\| ".join(f"`{value}`" for value in schema["enum"])
    if schema.get("format") == "date-time":
        return "time"
    if "minimum" in schema and "maximum" in schema:
        return f"{kind}, {schema['minimum']} to {schema['maximum']}"
    return kind


def default_of(schema: dict[str, Any], is_required: bool) -> str:
    """Say what a field is when it is not given."""
    if is_required:
        return "**required**"
    value = schema.get("default")
    return "" if value is None else f"`{value}`" if value != {} else "`{}`"


def rows(schema: dict[str, Any], path: str, *, has_default: bool) -> Iterator[str]:
    """Yield one line of a table for each field below ``schema``, depth first."""
    required = schema.get("required", ())
    for name, field in schema.get("properties", {}).items():
        here = f"{path}{name}"
        cells = [f"`{here}`", STANDARD.get(name) or kind_of(field)]
        if has_default:
            cells.append(default_of(field, name in required))
        yield f"| {' | '.join((*cells, shown(field.get('description', ''))))} |"
        inner, dots = (field["items"], "[].") if field.get("type") == "array" else (field, ".")
        if name not in STANDARD:
            yield from rows(inner, f"{here}{dots}", has_default=has_default)


def column_of(column: dict[str, Any]) -> str:
    """Explain a column of ``kubectl get``: by the field that it shows, if the status table has that field."""
    wide = " (`-o wide`)" if column.get("priority") else ""
    field = re.fullmatch(r"\.status\.([\w.]+)", column["jsonPath"])
    return f"| {column['name']}{wide} | {f'`{field[1]}`' if field else shown(column['description'])} |"


def render_kind(body: dict[str, Any]) -> Iterator[str]:
    """Yield the chapter about one definition."""
    spec = body["spec"]
    names, (version,) = spec["names"], spec["versions"]
    schema = version["schema"]["openAPIV3Schema"]
    fields = schema["properties"]
    yield f"\n## {names['kind']}\n"
    (short,) = names["shortNames"]
    yield f"`{spec['group']}/{version['name']}`, scope {spec['scope'].lower()}, short name `{short}`.\n"
    yield f"{schema['description'].strip()}\n"
    yield f"### {names['kind']} spec\n"
    yield "| Field | Type | Default | Meaning |\n|---|---|---|---|"
    yield from rows(fields["spec"], "", has_default=True)
    yield f"\n### {names['kind']} status\n"
    yield f"{fields['status']['description']}\n"
    yield "| Field | Type | Meaning |\n|---|---|---|"
    yield from rows(fields["status"], "", has_default=False)
    yield f"\n### {names['kind']} columns\n"
    yield "| Column of `kubectl get` | Shows |\n|---|---|"
    yield from (column_of(column) for column in version["additionalPrinterColumns"] if column["name"] != "Age")


def render() -> str:
    """Return the page."""
    chapters = []
    for name in SOURCES:
        body = yaml.safe_load((ROOT / "manifests" / "crd" / f"{name}.yaml").read_text())
        chapters.append("\n".join(render_kind(body)) + "\n")
    return HEAD + "".join(chapters)


if __name__ == "__main__":
    TARGET.write_text(render())
    sys.stdout.write(f"{TARGET.relative_to(ROOT)}\n")
