"""A hook of MkDocs that chooses the pages of the site, and takes its navigation from the README.

The site has the README, docs/, and every file that they link to, directly or not. Each keeps its path in the
repository as the name of its source, so a link that works on GitHub works here, without the repository's address.
"""

import posixpath
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote, urlsplit
from xml.etree.ElementTree import Element

from github_markdown import parse
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page
from pygments.lexers import find_lexer_class_for_filename

HOME: Final = "README.md"
INDEX_HEADING: Final = "Documentation"
"""The section of the README whose table has a row for each group of pages."""
RUNBOOKS: Final = "docs/runbooks/README.md"
DOWNLOADS: Final = (".ipynb", ".svg")
"""The text files that are copied, like binary files. A browser would download most others, so they get a page."""
SEARCH_WEIGHTS: Final = {
    **dict.fromkeys(("docs/faq.md", "docs/troubleshooting.md"), 2),
    **dict.fromkeys(("docs/chart.md", "docs/metrics.md", "docs/sdk-reference.md", "docs/sidecar-reference.md"), 0.5),
    **dict.fromkeys(("docs/runbooks/", "docs/internals/"), 0.25),
    "docs/": 1,
    HOME: 1,
    "": 0.1,
}
"""The weight of a page in the search, by the first prefix of its path.

Long references match almost any words, and with equal weights "lost disk" finds the alert DiskStalled first.
"""


class _Listing(File):
    """A page that shows a source file, or the names in a folder."""

    def is_documentation_page(self) -> bool:
        return True


def _links(element: Element, page: str) -> Iterator[str]:
    """Yield the path of each file of the repository that a part of a page links to or shows."""
    for inner in element.iter():
        url = urlsplit(inner.get("href") or inner.get("src") or "")
        if url.path and not url.scheme and not url.netloc:
            yield posixpath.normpath(posixpath.join(posixpath.dirname(page), unquote(url.path)))


def _parse(file: File) -> Element:
    try:
        return parse(file.content_string)
    except PluginError as error:
        raise PluginError(f"{file.src_uri}: {error}") from None


def _listing_text(path: Path, name: str) -> str:
    head = f"# `{name}`\n\n"
    if path.is_dir():
        names = sorted(inner.name for inner in path.iterdir() if not inner.name.startswith((".", "__pycache__")))
        return head + "".join(f"- [`{inner}`]({path.name}/{inner})\n" for inner in names)
    text = path.read_text()
    lexer = find_lexer_class_for_filename(path.name)
    fence = "```" + max(re.findall(r"`+", text), key=len, default="")
    return f"{head}{fence}{lexer.aliases[0] if lexer else ''}\n{text.rstrip()}\n{fence}\n"


def _file(root: Path, name: str, config: MkDocsConfig) -> File:
    path = root / name
    if path.is_file() and (path.suffix in (".md", *DOWNLOADS) or b"\0" in path.read_bytes()):
        file = File(name, str(root), config.site_dir, use_directory_urls=True)
    else:
        target = f"{name}/files.html" if path.is_dir() else f"{name}/index.html"  # a folder's index is its README
        file = _Listing(name, None, config.site_dir, use_directory_urls=True, dest_uri=target)
        file.content_string = _listing_text(path, name)
    # GitHub Pages leaves out the folders whose names begin with a dot.
    file.dest_uri = file.dest_uri.removeprefix("docs/").removeprefix(".")
    # The build fails if a page of the manual is missing from the navigation.
    is_manual = name.startswith("docs/") and path.suffix == ".md"
    file.inclusion = InclusionLevel.INCLUDED if is_manual else InclusionLevel.NOT_IN_NAV
    return file


def _collect(root: Path, config: MkDocsConfig) -> dict[str, File]:
    """Follow the links. A target that does not exist is left out, so that MkDocs reports the link."""
    found: dict[str, File] = {}
    waiting = [HOME, *(page.relative_to(root).as_posix() for page in root.glob("docs/**/*.md"))]
    while waiting:
        name = waiting.pop()
        if name not in found and root in (root / name).resolve().parents and (root / name).exists():
            file = found[name] = _file(root, name, config)
            if file.is_documentation_page():
                waiting.extend(_links(_parse(file), name))
    return found


def _runbooks(index: File) -> dict[str, list[Any]]:
    pages = {name for name in _links(_parse(index), RUNBOOKS) if name.startswith("docs/runbooks/")} - {RUNBOOKS}
    return {"Runbooks": [RUNBOOKS, *({Path(name).stem: name} for name in sorted(pages))]}


def _navigation(files: dict[str, File]) -> Iterator[dict[str, Any]]:
    """Yield a group for each row of the README's index, and one for the links after it."""
    blocks = list(_parse(files[HOME]))
    start = next((n for n, block in enumerate(blocks) if (block.tag, block.text) == ("h2", INDEX_HEADING)), len(blocks))
    rows = [row for block in blocks[start:] for row in block.findall("tbody/tr")]
    if not rows:
        raise PluginError(f"{HOME}: the navigation needs a table of pages below the heading {INDEX_HEADING!r}")
    yield {"Home": HOME}
    for row in rows:
        pages = [_runbooks(files[name]) if name == RUNBOOKS else name for name in _links(row, HOME)]
        yield {"".join(row[0].itertext()): pages}
    yield {"Project": [name for block in blocks[start:] if block.tag == "p" for name in _links(block, HOME)]}


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Replace what MkDocs has found in docs/, and keep the files of the theme."""
    pages = _collect(Path(config.config_file_path).resolve().parent, config)
    config.nav = list(_navigation(pages))
    return Files([*(file for file in files if file.src_dir != config.docs_dir), *pages.values()])


def on_page_markdown(markdown: str, page: Page, **_: object) -> None:
    """Set what other sites write at the top of a page, where GitHub and ``leaderlease help`` would show it."""
    name = page.file.src_uri
    weight = next(weight for start, weight in SEARCH_WEIGHTS.items() if name.startswith(start))
    page.meta["search"] = {"exclude": isinstance(page.file, _Listing), "boost": weight}
