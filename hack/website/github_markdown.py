"""A hook of MkDocs that parses the pages with GitHub's own parser, and gives their headings GitHub's anchors.

MkDocs uses Python-Markdown, whose dialect differs in lists, in tables and in code inside both. Rewriting the pages for
it would fix only the differences that we know. MkDocs still checks the links, and makes the table of contents.
"""

import re
from collections import Counter
from collections.abc import Iterable
from xml.etree.ElementTree import Element, ElementTree, ParseError, fromstring

import cmarkgfm
import pygments
from cmarkgfm.cmark import Options
from markdown import Extension, Markdown
from markdown.blockparser import BlockParser
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from pygments.formatters import HtmlFormatter
from pygments.lexers import TextLexer, get_lexer_by_alias
from pygments.util import ClassNotFound


def parse(text: str) -> Element:
    """Return the HTML that GitHub makes of a page, without anchors and colors."""
    html = cmarkgfm.markdown_to_html_with_extensions(
        text, Options.CMARK_OPT_UNSAFE, ["table", "autolink", "strikethrough"]
    )
    try:
        return fromstring(f"<div>{html}</div>")
    except ParseError as error:
        raise PluginError(
            f"the page has an HTML tag that is not closed ({error}). GitHub hides a <placeholder>, so put it into "
            "backticks. Write a real tag without content as <br/>"
        ) from None


def _add_anchors(page: Element) -> None:
    seen: Counter[str] = Counter()
    for heading in page.iter():
        if re.fullmatch(r"h[1-6]", heading.tag):
            anchor = re.sub(r"[^\w\- ]", "", "".join(heading.itertext()).lower()).replace(" ", "-")
            heading.set("id", f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor)
            seen[anchor] += 1


def _highlight(page: Element) -> None:
    for block in page.findall(".//pre[code]"):
        code = block[0]
        try:
            lexer = get_lexer_by_alias(code.get("class", "").removeprefix("language-"))
        except ClassNotFound:
            lexer = TextLexer()
        colored = pygments.highlight(code.text or "", lexer, HtmlFormatter(nowrap=True))
        block.tag, block.attrib = "div", {"class": "highlight"}
        block[0] = fromstring(f"<pre><code>{colored}</code></pre>")


def _mark_figures(page: Element) -> None:
    """Mark the cells that have only a measurement with its range, such as ``2.8 s (2.7-3.0)``, for site.css."""
    for cell in page.iter("td"):
        if re.fullmatch(r"\d[\d.,]* ?\w* \([\d.,]+\N{EN DASH}[\d.,]+\)", cell.text or ""):
            cell.set("class", "figure")


class _Parser(BlockParser):
    def parseDocument(self, lines: Iterable[str]) -> ElementTree:
        page = parse("\n".join(lines))
        _add_anchors(page)
        _highlight(page)
        _mark_figures(page)
        for element in page.iter():  # Python-Markdown would write the text "&lt;" as it is, which shows "<".
            element.text = element.text and element.text.replace("&", "&amp;")
            element.tail = element.tail and element.tail.replace("&", "&amp;")
        return ElementTree(page)


class _GitHubMarkdown(Extension):
    def extendMarkdown(self, md: Markdown) -> None:
        md.parser = _Parser(md)
        for name in ("normalize_whitespace", "fenced_code_block", "html_block"):
            md.preprocessors.deregister(name)
        for name in ("inline", "prettify"):
            md.treeprocessors.deregister(name)


def on_config(config: MkDocsConfig) -> None:
    """Replace the parser."""
    config.markdown_extensions.append(_GitHubMarkdown())
