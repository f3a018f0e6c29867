"""The manual's SQL, Prometheus and kustomize snippets work with the real tools."""

import ast
import re
import shutil
import sqlite3
import subprocess
from pathlib import Path

import yaml

from support.manual import ROOT, block, blocks
from support.prerequisites import require

WRITERS = ((7, True), (7, True), (2**40 + 1, True), (7, False), (2**53 - 1, True), (2**53 - 2, False))
"""Terms in the order of their writes, and whether each may write."""


def _in_turn(statement: str) -> list[tuple[str, bool]]:
    """Return the statement for each term in ``WRITERS``, and whether that write should succeed."""
    return [(statement.replace("7", str(term)), may) for term, may in WRITERS]


def _constant(program: str, pattern: str) -> str:
    """Return the only string constant in a Python program that matches ``pattern``."""
    strings = [node.value for node in ast.walk(ast.parse(program)) if isinstance(node, ast.Constant)]
    (found,) = [text for text in strings if isinstance(text, str) and re.match(pattern, text)]
    return found


def test_fencing_sql_rejects_former_leaders_on_sqlite() -> None:
    """The statement returns a row for the current leader, and no row for a former one."""
    table, statement = blocks("fencing.md", "sql")
    with sqlite3.connect(":memory:") as store:
        store.execute(table)
        for text, may in _in_turn(statement):
            assert (store.execute(text).fetchone() is not None) == may
    store.close()


def test_fencing_sql_rejects_former_leaders_on_postgresql(postgres: list[str]) -> None:
    """The test runs every SQL recipe with large terms, because INTEGER has only 32 bits in PostgreSQL."""
    table, statement = blocks("fencing.md", "sql")

    def ask(text: str) -> str:
        return subprocess.run([*postgres, "-c", text], check=True, capture_output=True, text=True).stdout.strip()

    ask(table)
    assert [bool(ask(text)) for text, _ in _in_turn(statement)] == [may for _, may in WRITERS]
    service = (ROOT / "examples" / "python" / "fenced_service.py").read_text()
    for program, first_row in ((block("fencing.md", "python", "sqlite3"), "0, 0"), (service, "1, '0', 0")):
        ask(f"{_constant(program, 'CREATE')}; INSERT INTO till VALUES ({first_row})")
        write = _constant(program, "(?s).*UPDATE") + " RETURNING term"
        answers = [
            ask(re.sub(r"\?|:term", str(term), re.sub(r"(?<=amount = )\?|:amount", "'1'", write)))
            for term, _ in WRITERS
        ]
        assert answers == [str(term) if may else "" for term, may in WRITERS]
        ask("DROP TABLE till")


def test_documented_prometheus_config_and_rules_are_valid(tmp_path: Path) -> None:
    """The test removes the Kubernetes service discovery settings, because some promtool builds lack that feature."""
    require(shutil.which("promtool"), "no promtool (Debian: prometheus)")
    configuration = yaml.safe_load(block("monitoring.md", "yaml", "scrape_configs"))
    for job in configuration["scrape_configs"]:
        assert job.pop("kubernetes_sd_configs") == [{"role": "pod"}]
    (tmp_path / "prometheus.yml").write_text(yaml.safe_dump(configuration))
    copied = subprocess.run(
        ["bash", "-euc", block("monitoring.md", "sh", "RUNBOOKS").replace("> ", f"> {tmp_path}/")],
        cwd=ROOT,
        check=False,
    )
    assert copied.returncode == 0
    assert "RUNBOOKS" not in (tmp_path / "rules.yaml").read_text()
    command = ["promtool", "check", "config", str(tmp_path / "prometheus.yml")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_documented_kustomization_overrides_every_image(tmp_path: Path) -> None:
    """The sidecar image is set in an environment variable, which kustomize's ``images`` field does not change."""
    require(shutil.which("kubectl"), "no kubectl")
    shutil.copytree(ROOT / "manifests", tmp_path / "manifests")
    (tmp_path / "kustomization.yaml").write_text(block("install-options.md", "yaml", "newName"))
    done = subprocess.run(["kubectl", "kustomize", str(tmp_path)], capture_output=True, text=True, check=True)
    images = re.findall(r"\S*leaderlease/(?:agent|operator):\S+", done.stdout)
    assert len(images) == 7
    assert all(image.startswith("registry.example.com/") for image in images)
