"""Every language's hash in docs/shards.md gives the results that the page shows."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from integration.docs.test_clients import build
from support.manual import DOCS, block
from support.tables import first_in_ci

PAGE = (DOCS / "shards.md").read_text()
EXPECTED = dict(re.findall(r"`([^`]+)` (?:is )?in shard (\d+)", PAGE))
PROGRAMS = {
    "JavaScript": (
        "node",
        "hash.mjs",
        'import zlib from "node:zlib"; const count = 16; for (const item of [ITEMS]) console.log(HASH);',
    ),
    "Go": (
        "go",
        "hash.go",
        'package main; import ("fmt"; "hash/crc32"); '
        "func main() { count := 16; for _, item := range []string{ITEMS} { fmt.Println(HASH) } }",
    ),
    "Java": (
        "java",
        "Hash.java",
        "import static java.nio.charset.StandardCharsets.UTF_8; "
        "void main() { int count = 16; for (var item : List.of(ITEMS)) { HASH IO.println(shard); } }",
    ),
}


def test_python_hash_gives_the_shards_that_the_page_shows() -> None:
    assert len(EXPECTED) == 2
    for item, shard in EXPECTED.items():
        program = block("shards.md", "python", "crc32").replace("customer-42", item)
        assert subprocess.check_output([sys.executable, "-c", program], text=True) == f"shard {shard}\n"


@pytest.mark.parametrize("language", first_in_ci(PROGRAMS))
def test_hash_of_another_language_gives_the_same_shards(language: str, tmp_path: Path) -> None:
    tool, file, program = PROGRAMS[language]
    (snippet,) = re.findall(rf"^\| {language} \| `([^`]+)`", PAGE, re.MULTILINE)
    source = tmp_path / file
    source.write_text(program.replace("ITEMS", ", ".join(map(json.dumps, EXPECTED))).replace("HASH", snippet))
    assert subprocess.check_output(build(tool, source, tmp_path), text=True).split() == list(EXPECTED.values())
