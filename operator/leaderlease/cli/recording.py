"""Records the demo as an SVG image for the documentation: ``leaderlease demo --svg``."""

import io
import re
from typing import Final

from rich._export_format import CONSOLE_SVG_FORMAT
from rich.console import Console
from rich.terminal_theme import TerminalTheme

WIDTH: Final = 98
THEME: Final = TerminalTheme(
    (22, 27, 34),
    (217, 222, 228),
    [(22, 27, 34), (248, 113, 105), (86, 211, 100), (227, 179, 65), (108, 182, 255), (210, 168, 255), (86, 212, 221),
     (217, 222, 228)],
    [(125, 133, 144), (255, 150, 142), (126, 231, 135), (242, 204, 96), (140, 200, 255), (225, 190, 255),
     (120, 225, 235), (255, 255, 255)],
)  # fmt: skip
"""The colour theme for the SVG recording."""


def console() -> Console:
    """Return a console that records its output in colour instead of printing it."""
    return Console(
        record=True, file=io.StringIO(), width=WIDTH, force_terminal=True, color_system="truecolor", highlight=False
    )


def draw(recorded: Console) -> str:
    """Export the recorded console output as an SVG image.

    References to external fonts are removed, because web pages that embed the image would block those fonts.
    """
    style = re.sub(r"\n *@font-face \{\{.*?\n *\}\}", "", CONSOLE_SVG_FORMAT, flags=re.DOTALL)
    fonts = "'DejaVu Sans Mono', 'Cascadia Mono', Menlo, Consolas, monospace"
    style = style.replace("Fira Code, monospace", fonts).replace("font-family: arial", "font-family: sans-serif")
    return recorded.export_svg(title="leaderlease demo", theme=THEME, code_format=style, unique_id="leaderlease-demo")
