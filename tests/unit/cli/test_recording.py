"""The SVG recording of the demo (``cli/recording.py``)."""

from pathlib import Path
from xml.etree import ElementTree

from leaderlease.cli.terminal import Narrator


def test_svg_recording_has_no_external_resources(tmp_path: Path) -> None:
    """Pages that embed the recording block external fonts."""
    file = tmp_path / "demo.svg"
    narrator = Narrator(file)
    narrator.done("[b]alice[/b] leads")
    narrator.close()
    text = "".join(ElementTree.fromstring(file.read_text()).itertext()).replace("\xa0", " ")
    assert "alice" in text
    assert "http" not in text
    assert "font-face" not in text
