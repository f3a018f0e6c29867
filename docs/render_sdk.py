"""Renders docs/sdk-reference.md from the docstrings; ``make docs`` runs it, and a test compares."""

import inspect
import pkgutil
import re
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import griffe

ROOT: Final = Path(__file__).parents[1]
TARGET: Final = ROOT / "docs" / "sdk-reference.md"
CHAPTERS: Final = ("connect", "Client", "Lease", "elect", "Jobs", "Run", "once_per", "current_run", "Elector", "Quorum")
"""The names with a chapter of their own. The others are results, errors, or types of arguments."""
CONSTRUCTED: Final = ("Jobs", "Elector")
"""The classes whose constructors are shown. The SDK creates the instances of the others."""
COMMON_ARGUMENTS: Final = ("name", "identity", "duration", "successor", "endpoints")
"""The usual description of each of these is printed once, and left out at the calls that have it."""
COMMON_ERROR: Final = "An argument is invalid."
"""The description of a ``ConfigError`` that the calls leave out, because ``COMMON`` states it."""
SIGNATURE_CHARS_MAX: Final = 80
HEAD: Final = """\
# SDK reference

The [SDK guide](sdk.md) and [its details](sdk-details.md) have examples.

## What is public

`leaderlease` and `leaderlease.blocking` both have these names:

{names}.

`leaderlease.__version__` is the version of the package, and `leaderlease.testing` has \
[a quorum for tests](#testingquorum).

The [promise to programs](upgrade.md#compatibility) covers all of this. **Everything else is internal**, and can \
change in any release: every other module, such as `leaderlease.client`, and every name that begins with one underscore.

This page shows the async API, and [how `leaderlease.blocking` differs](#blocking).
"""
COMMON: Final = """\
## Common arguments

An invalid argument raises [`ConfigError`](#configerror). These arguments have the same meaning \
in every call that does not describe them:
"""
BLOCKING: Final = """\
## Blocking

`leaderlease.blocking` is for programs without an event loop. Its `connect`, `Client`, `Lease` and `elect` take the \
arguments above. Use `with` and `for` instead of `async with` and `async for`, and plain functions as callbacks. The \
events of a lease are `threading.Event` objects, and any thread may use the client. The results, the errors, \
`Jobs`, `once_per` and `Elector` are the same in both modules. Passing an async client or lease to a blocking \
function, or the reverse, raises `ConfigError`.

The following calls have further differences.
"""
SECTION: Final = griffe.DocstringSectionKind


def exports(module: griffe.Module) -> dict[str, griffe.Object]:
    """Return the classes, functions and types that a module imports for its users."""
    found = {name: member.final_target for name, member in module.members.items() if member.is_alias}
    return {name: target for name, target in found.items() if not target.is_module and not name.startswith("_")}


def members(owner: griffe.Object) -> dict[str, griffe.Object]:
    """Return the public attributes and methods of a class: its own in the order of the source, then the inherited."""
    inherited = {name: alias.final_target for name, alias in owner.inherited_members.items()}
    found = owner.members | {name: member for name, member in inherited.items() if name not in owner.members}
    return {name: member for name, member in found.items() if not name.startswith("_")}


def annotations(item: griffe.Object) -> Iterator[griffe.Expr | str | None]:
    if item.is_function:
        yield from (parameter.annotation for parameter in item.parameters)
        yield item.returns
    elif item.is_attribute:
        yield item.annotation
    else:
        shown = [*members(item).values(), *([item["__init__"]] if item.name in CONSTRUCTED else [])]
        yield from (annotation for member in shown for annotation in annotations(member))


def with_types(package: griffe.Module, roots: dict[str, griffe.Object]) -> dict[str, griffe.Object]:
    """Add the package's documented types that the roots take or return, directly or not."""
    found = list(roots.values())
    for item in found:
        for annotation in annotations(item):
            for part in annotation.iterate(flat=True) if isinstance(annotation, griffe.Expr) else ():
                # The path of a type parameter has brackets.
                path = part.canonical_path if isinstance(part, griffe.ExprName) else ""
                if path.startswith("leaderlease.") and "[" not in path:
                    target = package[path.removeprefix("leaderlease.")]
                    target = target.final_target if target.is_alias else target
                    is_type = target.is_class or (target.is_attribute and target.docstring)
                    if is_type and target.name not in {known.name for known in found}:
                        found.append(target)
    return {item.name: item for item in found}


def type_text(annotation: griffe.Expr | str | None) -> str:
    """Return a type without its modules, and without that of the ``...`` that stands for an omitted argument."""
    return re.sub(r"\b(wire|sdk|builtins)\.| \| EllipsisType", "", str(annotation))


def signature(function: griffe.Function, name: str) -> str:
    """Return a function's signature as a block of code, with the values of its defaults instead of their names."""
    actual = inspect.signature(pkgutil.resolve_name(function.path)).parameters
    parts: list[str] = []
    for parameter in function.parameters:
        default = actual[parameter.name].default
        if parameter.kind is griffe.ParameterKind.keyword_only and "*" not in parts:
            parts.append("*")
        if parameter.name != "self":
            stars = "**" if parameter.kind is griffe.ParameterKind.var_keyword else ""
            value = parameter.default if callable(default) else repr(default).replace("'", '"')
            value = "..." if default is ... else value
            parts.append(f"{stars}{parameter.name}: {type_text(parameter.annotation)}")
            parts[-1] += "" if default is inspect.Parameter.empty else f" = {value}"
    start = f"{'async ' if 'async' in function.labels else ''}def {name}("
    end = f") -> {type_text(function.returns)}: ..."
    text = f"{start}{', '.join(parts)}{end}"
    if len(text) > SIGNATURE_CHARS_MAX:
        text = "\n".join([start, *(f"    {part}," for part in parts), end])
    return f"```python\n{text}\n```"


def sections(item: griffe.Object) -> list[griffe.DocstringSection]:
    return item.docstring.parse("google", warnings=False) if item.docstring else []


def rows_of(item: griffe.Object, kind: griffe.DocstringSectionKind) -> list[tuple[str, str]]:
    """Return the name and the description of each argument, or of each error, in a docstring."""
    listed = [one for section in sections(item) if section.kind is kind for one in section.value]
    return [(str(one.annotation) if kind is SECTION.raises else one.name, one.description) for one in listed]


def common_arguments(names: dict[str, griffe.Object]) -> list[tuple[str, str]]:
    """Return each of ``COMMON_ARGUMENTS`` with its most frequent description."""
    items = [*names.values(), *(member for item in names.values() for member in members(item).values())]
    counts = Counter(row for item in items for row in rows_of(item, SECTION.parameters))
    return [max((row for row in counts if row[0] == name), key=counts.get) for name in COMMON_ARGUMENTS]


def sentences(text: str) -> list[str]:
    return re.split(r"(?<=\.) ", " ".join(text.split()))


def without_repeats(text: str, twin: griffe.Object) -> str:
    """Remove the sentences that the docstring of ``twin`` has too."""
    known = sentences(twin.docstring.value)
    paragraphs = (" ".join(one for one in sentences(part) if one not in known) for part in text.split("\n\n"))
    return "\n\n".join(filter(None, paragraphs))


def anchor(title: str) -> str:
    return title.lower().replace(".", "")


class Page:
    """Turns the documented objects into blocks of Markdown that link to each other."""

    def __init__(self, names: dict[str, griffe.Object]) -> None:
        self._common = common_arguments(names)
        self._links = {name: anchor(name) for name in names}
        for name, item in names.items():
            for inner, member in members(item).items() if item.is_class else ():
                self._links[f"{name}.{inner}"] = anchor(f"{name}.{inner}" if member.is_function else name)

    def link(self, name: str) -> str:
        name = name.removeprefix("leaderlease.")
        return f"[`{name}`](#{self._links[name]})" if name in self._links else f"`{name}`"

    def type_link(self, kind: str) -> str:
        """Link a type, unless it has brackets: ``leaderlease help`` would not recognize such a link."""
        name = kind.removesuffix(" | None")
        return f"[`{kind}`](#{self._links[name]})" if name in self._links else f"`{kind}`"

    def prose(self, text: str, title: str) -> str:
        """Convert a part of the docstring of ``title``, and join the lines of each paragraph."""
        owner = title.removeprefix("blocking.").partition(".")[0]

        def convert(found: re.Match[str]) -> str:
            name = found["method"] or found["other"] or found["code"] or found["error"]
            if found["method"] and "." not in name:
                name = f"{owner}.{name}"
            is_plain = name == title or (found["error"] and name not in self._links)
            return (name if found["error"] else f"`{name}`") if is_plain else self.link(name)

        references = r":meth:`(?P<method>.+?)`|:\w+:`(?P<other>.+?)`|``(?P<code>.+?)``"
        text = re.sub(r"(?<!\n)\n(?!\n|- ) *", " ", text.strip())
        text = re.sub(rf"{references}|\b(?P<error>(?:[A-Z][a-z]+){{2,}})\b", convert, text)
        return re.sub(r"(?m)^(Returns|Raises):", r"**\1:**", text)

    def arguments(self, rows: list[tuple[str, str]], title: str) -> str:
        cells = [(f"`{name}`", self.prose(text, title)) for name, text in rows]
        return table("Argument | Meaning", cells) if len(cells) > 1 else ": ".join(cells[0])

    def common(self) -> list[str]:
        return [COMMON.strip(), self.arguments(self._common, "")]

    def errors(self, rows: list[tuple[str, str]], title: str) -> str:
        cells = [(self.link(name), self.prose(text, title)) for name, text in rows]
        return table("Raises | When", cells) if len(cells) > 1 else f"**Raises** {': '.join(cells[0])}"

    def docstring(self, item: griffe.Object, title: str, twin: griffe.Object | None = None) -> Iterator[str]:
        """Yield the blocks of a docstring, without what all calls have in common, or the async ``twin`` says."""
        known = [*self._common, ("ConfigError", COMMON_ERROR)]
        if twin is not None:
            known += [*rows_of(twin, SECTION.parameters), *rows_of(twin, SECTION.raises)]
        for section in sections(item):
            if section.kind is SECTION.text:
                yield self.prose(section.value if twin is None else without_repeats(section.value, twin), title)
            elif section.kind in (SECTION.parameters, SECTION.raises):
                rows = [row for row in rows_of(item, section.kind) if row not in known]
                if rows and section.kind is SECTION.raises:
                    yield self.errors(rows, title)
                elif rows and (item.is_function or item.name in CONSTRUCTED):
                    yield self.arguments(rows, title)
            elif section.kind is not SECTION.attributes:
                raise ValueError(f"{item.path}: cannot render the section {section.kind.value!r} of the docstring")

    def attributes(self, owner: griffe.Object) -> Iterator[str]:
        listed = [one for section in sections(owner) if section.kind is SECTION.attributes for one in section.value]
        described = {one.name: one.description for one in listed}
        rows = []
        for name, member in members(owner).items():
            if not member.is_attribute or (is_error(owner) and name in ("code", "exit_code") and name not in described):
                continue
            parts = [described[name]] if name in described else []
            for section in sections(member):
                if section.kind is SECTION.raises:
                    parts += [f"Raises {one.annotation}: {one.description}" for one in section.value]
                else:
                    parts.append(section.value)
            if not parts:
                raise ValueError(f"{member.path} is public, so describe it in a docstring")
            if member.annotation is None:
                raise ValueError(f"{member.path} is public, so annotate its type")
            kind = type_text(member.annotation)
            rows.append((f"`{name}`", self.type_link(kind), self.prose(" ".join(parts), owner.name)))
        if rows:
            yield table("Attribute | Type | Meaning", rows)

    def entry(self, item: griffe.Object, title: str, level: int) -> Iterator[str]:
        """Yield the section about a function, a type, or a class with its methods."""
        yield f"{'#' * level} {title}"
        if item.is_function:
            yield signature(item.overloads[-1] if item.overloads else item, item.name)
        elif item.name in CONSTRUCTED:
            yield signature(item["__init__"], "__init__")
        yield from self.docstring(item, title)
        if is_error(item):
            error = pkgutil.resolve_name(item.path)
            yield f'Its `code` is `"{error.code}"`, and its `exit_code` is {error.exit_code}.'
        if item.is_class and not any("TypedDict" in str(base) for base in item.bases):
            yield from self.attributes(item)
            for name, member in members(item).items():
                if member.is_function:
                    yield from self.entry(member, f"{title}.{name}", 3)


def table(head: str, rows: list[tuple[str, ...]]) -> str:
    lines = (" | ".join(" ".join(cell.split()).replace("|", "\\|") for cell in row) for row in rows)
    return "\n".join([f"| {head} |", "|---" * len(rows[0]) + "|", *(f"| {line} |" for line in lines)])


def is_error(item: griffe.Object) -> bool:
    return item.is_class and issubclass(pkgutil.resolve_name(item.path), Exception)


def differences(
    names: dict[str, griffe.Object], blocking: dict[str, griffe.Object]
) -> dict[str, tuple[griffe.Object, griffe.Object]]:
    """Return the blocking calls whose docstrings have more than a summary and differ, each with its async twin."""
    pairs = {name: (item, names[name]) for name, item in blocking.items() if item.is_function}
    for name in ("Client", "Lease"):
        twins = members(names[name])
        pairs |= {f"{name}.{inner}": (member, twins[inner]) for inner, member in members(blocking[name]).items()}
    return {
        f"blocking.{title}": (item, twin)
        for title, (item, twin) in pairs.items()
        if "\n" in item.docstring.value and item.docstring.value != twin.docstring.value
    }


def render() -> str:
    """Return the page."""
    package = griffe.load("leaderlease", search_paths=[ROOT / "operator"])
    public = exports(package)
    names = with_types(package, public)
    for_tests = {"testing.Quorum": package["testing.Quorum"]}
    page = Page(names | for_tests)
    others = [item for name, item in sorted(names.items()) if name not in CHAPTERS]
    errors = sorted(filter(is_error, others), key=lambda item: item.name != "LeaderLeaseError")
    arguments = [item for item in others if item.is_attribute or item.name.endswith("Options")]
    results = [item for item in others if item not in errors and item not in arguments]

    blocks = [HEAD.format(names=", ".join(page.link(name) for name in sorted(public, key=str.lower))).strip()]
    blocks += page.common()
    for name in CHAPTERS:
        blocks += page.entry(names[name], name, 2)
    blocks.append(BLOCKING.strip())
    for title, (item, twin) in differences(names, exports(package["blocking"])).items():
        blocks += [f"### {title}", *page.docstring(item, title, twin)]
    for title, item in for_tests.items():
        blocks += page.entry(item, title, 2)
    for heading, items in {"Results": results, "Errors": errors, "Types of arguments": arguments}.items():
        blocks.append(f"## {heading}")
        blocks += (block for item in items for block in page.entry(item, item.name, 3))
    return "\n\n".join(filter(None, blocks)) + "\n"


if __name__ == "__main__":
    TARGET.write_text(render())
    sys.stdout.write(f"{TARGET.relative_to(ROOT)}\n")
