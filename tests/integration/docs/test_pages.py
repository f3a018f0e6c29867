"""The manual's SDK examples run, and the generated reference is up to date."""

import importlib.util
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.processes import Quorum
from support.tables import first_in_ci
from unit.docs.test_pages import DOCS, example_ids

EXAMPLE_TIMEOUT_S = 60


PAGES = ("docs/sdk.md", "docs/sdk-details.md", "docs/fencing.md")
PROGRAMS = [(page, number, text) for page, number, text in example_ids() if page in PAGES and "# prices.py" not in text]
"""``prices.py`` never ends, so ``test_elector.py`` runs it."""


@pytest.fixture(scope="module")
def endpoints(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Three real nodes that admit undeclared leases."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 3) as quorum:
        yield ",".join(quorum.endpoints)


@pytest.mark.parametrize(("page", "number", "text"), first_in_ci(PROGRAMS), ids=[f"{p}-{n}" for p, n, _ in PROGRAMS])
def test_sdk_examples_run_successfully_against_real_quorum(
    page: str, number: int, text: str, endpoints: str, tmp_path: Path
) -> None:
    """Each example must exit with 0, print some output and write nothing to stderr."""
    path = tmp_path / "example.py"
    path.write_text(text)
    environment = {**os.environ, "LEADERLEASE_ENDPOINTS": endpoints}
    done = subprocess.run(
        [sys.executable, "-W", "error", str(path)],
        env=environment,
        capture_output=True,
        text=True,
        timeout=EXAMPLE_TIMEOUT_S,
    )
    assert (done.returncode, done.stderr) == (0, ""), f"{page}[{number}]\n{done.stdout}{done.stderr}"
    assert done.stdout


def test_generated_crd_reference_is_up_to_date() -> None:
    """`make docs` generates docs/crd-reference.md from the CRDs."""
    spec = importlib.util.spec_from_file_location("docs_render", DOCS / "render.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    assert (DOCS / "crd-reference.md").read_text() == module.render()
