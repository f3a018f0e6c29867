"""Changes the shared installation to the production values, and restores the defaults after each file."""

from collections.abc import Iterator

import pytest

from e2e.harness import kube
from support.helm import PRODUCTION


@pytest.fixture(scope="module", autouse=True)
def restored(installed: None) -> Iterator[None]:
    yield
    kube.remove_everything()
    kube.install()
    kube.settle()


@pytest.fixture
def production() -> None:
    kube.upgrade("--values", str(PRODUCTION), "--wait-for-jobs")
    kube.settle()
