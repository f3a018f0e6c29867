"""Checks that the given ``leaderlease`` program serves every file of the page. ``make wheel`` runs it."""

import sys
import tempfile
from pathlib import Path

from support.program import free_ports
from support.ui import Tab, Ui

STATIC = Path(__file__).parents[4] / "operator" / "leaderlease" / "cli" / "ui" / "static"


def main(program: str) -> None:
    endpoints = [f"127.0.0.1:{free_ports(1)[0]}"]
    with tempfile.TemporaryDirectory() as folder, Ui(Path(folder), endpoints, program=[program]) as ui:
        assert ui.request("/").text == (STATIC / "index.html").read_text()
        for file in STATIC.iterdir():
            assert ui.request(f"/static/{file.name}").text == file.read_text(), file.name
        assert ui.request("/api/scenes").json
        Tab(ui).until("unreachable")
        ui.why("shop/billing", "Unreachable")


if __name__ == "__main__":
    main(sys.argv[1])
