"""The documentation: links resolve, examples parse, and commands exist."""

import ast
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest
import yaml

from leaderlease.cli import root
from leaderlease.cli.plugin.commands import root as plugin

ROOT = Path(__file__).parents[3]
DOCS = ROOT / "docs"
PAGES = sorted([ROOT / "README.md", ROOT / "bench" / "README.md", *DOCS.rglob("*.md")])
INDEX = ROOT / "README.md"

FENCE = re.compile(r"^```(\w*)[^\n]*\n(.*?)^```", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\(([^)\s]+)\)")
HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)
CODE = re.compile(r"`([^`\n]+)`")
COMMAND = re.compile(r"(?:^|[|&;(]\s*|\$ |\bexec \S+(?: \S+)* -- |\bcommand: )leaderlease((?: [^|&;\n#)]*)?)")
PLUGIN_COMMAND = re.compile(r"\bkubectl leaderlease((?: [^|&;\n#)]*)?)")
MAKE = re.compile(r"^make ((?:[a-z][a-z0-9-]*|[A-Z_]+=(?:'[^']*'|\S+))(?: +[A-Z_]+=(?:'[^']*'|\S+))*)")
UNNAMED = re.compile(r"[^a-z]")
"""Matches a placeholder, as in ``leaderlease COMMAND --help``, or output, as in ``leaderlease 0.1.0``."""


def named(page: Path) -> str:
    """Return the path of a page relative to the repository root."""
    return str(page.relative_to(ROOT))


def fences(page: Path) -> Iterator[tuple[str, str]]:
    """Yield the language and the text of each fenced code block on a page."""
    yield from FENCE.findall(page.read_text())


def slugs(page: Path) -> set[str]:
    """Return the anchors that GitHub generates from a page's headings."""
    text = FENCE.sub("", page.read_text())
    plain = (re.sub(r"[`*]|\[([^]]*)\]\([^)]*\)", r"\1", heading).lower() for heading in HEADING.findall(text))
    return {re.sub(r"[^\w\- ]", "", heading).strip().replace(" ", "-") for heading in plain}


def commands(page: Path, pattern: re.Pattern[str] = COMMAND) -> Iterator[str]:
    """Yield the arguments of each ``leaderlease`` command on a page, whether in a code block or inline."""
    text = page.read_text()
    for language, block in fences(page):
        if language in ("sh", "console", "bash"):
            joined = block.replace("\\\n", " ")
            yield from (found for line in joined.splitlines() for found in pattern.findall(line))
    yield from (found for code in CODE.findall(FENCE.sub("", text)) for found in pattern.findall(code))


def wrong(arguments: str, program: click.Group = root) -> str:
    """Return a message about the first unknown command or option in a command line, or an empty string."""
    try:
        words = shlex.split(arguments)
    except ValueError:
        words = arguments.split()
    command: click.Command = program
    ctx = click.Context(program, info_name="leaderlease")
    while words and isinstance(command, click.Group) and not words[0].startswith("-"):
        inner = command.get_command(ctx, words[0])
        if inner is None:
            is_an_argument = command is not program
            return "" if is_an_argument or UNNAMED.match(words[0]) else f"no command {words[0]!r}"
        command, words = inner, words[1:]
    known = {"--help", "-h"}
    for parameter in command.params:
        known.update((*parameter.opts, *parameter.secondary_opts))
    for word in words:
        if word == "--":
            break
        flag = word.partition("=")[0]
        if flag.startswith("-") and flag != "-" and flag not in known:
            return f"no option {flag}"
    return ""


def example_ids() -> list[tuple[str, int, str]]:
    """Return the page, index and source text of every Python code block."""
    return [
        (named(page), number, text)
        for page in PAGES
        for number, (language, text) in enumerate(fences(page))
        if language == "python"
    ]


@pytest.mark.parametrize("page", sorted({*PAGES, *ROOT.glob("*.md"), *ROOT.glob("tests/**/README.md")}), ids=named)
def test_relative_links_resolve(page: Path) -> None:
    """Each link must point to an existing file, and each anchor to a heading in that file."""
    broken = []
    for link in LINK.findall(FENCE.sub("", page.read_text())):
        if re.match(r"[a-z]+:", link):
            continue
        path, _, anchor = link.partition("#")
        target = (page.parent / path).resolve() if path else page
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in slugs(target)):
            broken.append(link)
    assert not broken


@pytest.mark.parametrize(("page", "number", "text"), example_ids(), ids=lambda value: str(value)[:40].split("\n")[0])
def test_python_examples_parse(page: str, number: int, text: str) -> None:
    """Top-level await is allowed, because some examples are fragments."""
    compile(text, f"{page}[{number}]", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)


@pytest.mark.parametrize("page", PAGES, ids=named)
def test_documented_commands_and_flags_exist(page: Path) -> None:
    assert [f"leaderlease{line}: {why}" for line in commands(page) if (why := wrong(line))] == []
    assert [f"{line}: {why}" for line in commands(page, PLUGIN_COMMAND) if (why := wrong(line, plugin))] == []


@pytest.mark.parametrize("page", [*PAGES, ROOT / "CONTRIBUTING.md"], ids=named)
def test_documented_make_targets_and_variables_exist(page: Path) -> None:
    makefile = (ROOT / "Makefile").read_text()
    known = set(re.findall(r"^([a-z][a-z0-9-]*):", makefile, re.MULTILINE)) | set(
        re.findall(r"\(([A-Z_]+)\)", makefile)
    )
    text = page.read_text()
    shown = [line for language, block in fences(page) if language == "sh" for line in block.splitlines()]
    shown += CODE.findall(FENCE.sub("", text))
    words = [word.partition("=")[0] for line in shown for used in MAKE.findall(line) for word in shlex.split(used)]
    assert [word for word in words if word not in known] == []


def test_documented_chart_values_exist() -> None:
    """A page may refer to a single value or to a group of values."""
    chart = yaml.safe_load((ROOT / "charts" / "leaderlease" / "values.yaml").read_text())
    path = re.compile(rf"(?:{'|'.join(chart)})(?:\.[a-zA-Z]+)+(?==|\Z)")
    unknown: list[str] = []
    for page in set(PAGES) - {DOCS / "crd-reference.md"}:  # a status has a field `quorum`, too
        for code in CODE.findall(FENCE.sub("", page.read_text())):
            found: Any = chart
            names = path.match(code)
            for name in names[0].split(".") if names is not None else ():
                found = found.get(name, unknown) if isinstance(found, dict) and found else None
            if found is unknown:
                unknown.append(f"{named(page)}: {code}")
    assert not unknown


def test_docs_check_detects_unknown_commands_and_flags() -> None:
    """The check also finds commands that follow a pipe, a shell prompt or kubectl exec."""
    assert wrong(" status --endpoints a:1") == ""
    assert wrong(" run --lease a/b -- cmd --any") == ""
    assert wrong(" node inspect DIR -o json") == ""
    assert wrong(" statuss") == "no command 'statuss'"
    assert wrong(" get --colour") == "no option --colour"
    assert COMMAND.findall("cat x | leaderlease inject -f -") == [" inject -f -"]
    assert COMMAND.findall("$ leaderlease get") == [" get"]
    assert COMMAND.findall("kubectl exec pod -c node -- leaderlease status") == [" status"]


def test_readme_links_to_every_docs_page() -> None:
    """Individual runbooks are exempt, because they have their own index."""
    linked = {(ROOT / link.partition("#")[0]).resolve() for link in LINK.findall(INDEX.read_text())}
    expected = {*DOCS.glob("*.md"), DOCS / "runbooks" / "README.md"}
    assert sorted(map(named, expected - linked)) == []
