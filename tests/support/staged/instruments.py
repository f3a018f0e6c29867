"""Reads the instruments of a ``Shop`` as the person on call would."""

import contextlib
import json
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

import click
import pytest
from click.testing import CliRunner

from leaderlease.cli import root
from leaderlease.cli.connection import Connection
from leaderlease.cli.ui.command import PORT_DEFAULT
from leaderlease.controller.kube.resource import LEADER_LEASE, LEADER_QUORUM, Json
from leaderlease.errors import LeaderLeaseError
from support.staged.shop import ENDPOINTS, NAMESPACE, Shop
from support.ui import serve

TIMEOUT_S = 5.0
SECRET = "5ec2e7"


class Said(NamedTuple):
    """The exit code of a command, and its JSON output."""

    code: int
    output: Any


def command_at(endpoints: Sequence[str], *words: str) -> Said:
    """Run a command of ``leaderlease``."""
    done = CliRunner().invoke(root, [*words, f"--endpoints={','.join(endpoints)}", "--output=json"])
    error = done.exception
    assert isinstance(error, LeaderLeaseError | SystemExit | None), done.exc_info
    return Said(error.exit_code if isinstance(error, LeaderLeaseError) else done.exit_code, json.loads(done.stdout))


def command(shop: Shop, *words: str) -> Said:
    """Run a command of ``leaderlease`` in the loop of a shop."""
    tls = [f"--tls-{flag}={file}" for flag, file in zip(("cert", "key", "ca"), shop.tls or (), strict=False)]
    root.get_command(click.Context(root), words[0])  # If it were imported later, it would keep the replacements.
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr("asyncio.run", shop.run)
        monkeypatch.setattr("leaderlease.cli.connection.Connection", partial(Connection, complete=shop.run))
        return command_at(ENDPOINTS, *words, *tls)


class Page:
    """What the scripts of the web page get."""

    def __init__(self, shop: Shop) -> None:
        self._shop = shop

    def _get(self, path: str) -> Any:
        status, text = self._shop.run(self._shop.request("GET", f"http://127.0.0.1:{PORT_DEFAULT}/{SECRET}/api/{path}"))
        assert status == 200, text
        return json.loads(text)

    def state(self) -> Any:
        """Return the state of the quorum and the list of leases."""
        return self._get("state")

    def why(self, lease: str) -> Any:
        """Return the explanation of a lease."""
        ask = partial(self._get, f"why?name={NAMESPACE}/{lease}")
        self._shop.until(f"the page explains {lease}", lambda: ask()["is_current"])
        return ask()["explanation"]


@contextlib.contextmanager
def page(shop: Shop) -> Iterator[Page]:
    """Run ``leaderlease ui``, and keep a tab open for long enough that it has loaded."""
    connection = Connection(ENDPOINTS, shop.tls, TIMEOUT_S)
    tab = Page(shop)
    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr("leaderlease.cli.ui.secret.new_secret", lambda: SECRET)
        serving = shop.laptop.start(serve(connection, PORT_DEFAULT))
        for _ in range(round(TIMEOUT_S)):
            shop.wait(1)
            tab.state()
    yield tab
    serving.cancel()


def lease_status(shop: Shop, name: str) -> Json:
    """Return the status of a LeaderLease."""
    return dict(shop.api.get(LEADER_LEASE, NAMESPACE, name)["status"])


def quorum_status(shop: Shop) -> Json:
    """Return the status of the LeaderQuorum."""
    return dict(shop.api.get(LEADER_QUORUM, "", "default")["status"])
