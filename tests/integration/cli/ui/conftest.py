"""Fixtures for the tests of the web page: its server with and without nodes, and a browser."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from support.processes import Quorum
from support.program import free_ports
from support.ui import Ui
from support.waiting import PATIENCE_S

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page


@pytest.fixture(scope="module")
def lone_ui(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ui]:
    """The page's server with an endpoint at which no node listens. ``url`` is its address."""
    with Ui(tmp_path_factory.mktemp("ui"), [f"127.0.0.1:{free_ports(1)[0]}"]) as made:
        yield made


@pytest.fixture(scope="module")
def quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Quorum]:
    """Three nodes that admit undeclared leases."""
    with Quorum(tmp_path_factory.mktemp("quorum"), 3) as made:
        yield made


@pytest.fixture(scope="module")
def ui(quorum: Quorum, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ui]:
    """The page's server for ``quorum``."""
    with Ui(tmp_path_factory.mktemp("ui"), quorum.endpoints) as made:
        yield made


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Chromium. It ends with the module, because async tests cannot run beside it."""
    from support.browser import chromium

    with chromium() as made:
        yield made


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """An empty tab. The test fails after an exception, a violation of the policy, or a request to another origin."""
    from support.browser import WIDE, record_problems

    with browser.new_context(viewport=WIDE) as context:
        context.set_default_timeout(PATIENCE_S * 1000)
        problems = record_problems(context)
        yield context.new_page()
    assert problems == []
