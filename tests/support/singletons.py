"""Runs the commands of an injected singleton as the kubelet would, with the real copy of the wrapper."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from leaderlease.controller.injection.inject import inject
from leaderlease.conventions import singleton
from leaderlease.run.singleton import export
from leaderlease.run.singleton.state import State
from support.pods import INJECTION, make
from support.waiting import PATIENCE_S

ADDRESS = "127.0.0.2"
"""The pod's address. A probe of 127.0.0.1 would miss a program that listens only here."""
FIPS = """openssl_conf = init
config_diagnostics = 1
[init]
providers = providers
alg_section = algorithms
[providers]
fips = fips
[fips]
activate = 1
[algorithms]
default_properties = fips=yes
"""
"""An OpenSSL configuration that demands a module which our copy of the library lacks."""


@pytest.fixture(scope="session")
def wrapper_copy(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The copy, prepared as in the Dockerfile."""
    target = tmp_path_factory.mktemp("image") / "wrapper"
    subprocess.run([sys.executable, "-m", export.__name__, target], check=True, timeout=5 * PATIENCE_S)
    yield target
    subprocess.run(["rm", "-r", target], check=True)


class Container:
    """A container with the marker after injection. ``directory`` takes the place of its mount of the copy."""

    def __init__(self, copy: Path, directory: Path, *program: object, **fields: Any) -> None:
        directory.mkdir()
        (directory / singleton.STATE).mkdir()
        for part in copy.iterdir():
            if part.name != singleton.STATE:
                (directory / part.name).symlink_to(part)
        self._directory = directory
        marked = {"name": "app", "command": [singleton.MARKER, *map(str, program or ["true"])], **fields}
        [self.spec] = inject(make("billing", {"containers": [marked]}), INJECTION)["spec"]["containers"]
        self.state = State(f"{directory}/{singleton.PROBE}")
        self.environment = {"PATH": os.defpath, singleton.VARIABLE_ADDRESS: ADDRESS}
        own = (singleton.VARIABLE_STOP_SIGNAL,)
        self.environment |= {one["name"]: one["value"] for one in self.spec["env"] if one["name"] in own}

    def words(self, command: list[str]) -> list[str]:
        """Return a command of the container for this machine."""
        return [re.sub(f"^{singleton.DIRECTORY}/", f"{self._directory}/", word) for word in command]

    def probe(self, kind: str) -> str:
        """Run ``liveness``, ``readiness`` or ``preStop``, and return the output if it has failed."""
        action = self.spec["lifecycle"][kind] if kind == "preStop" else self.spec[f"{kind}Probe"]
        words = [word.replace("$$", "$") for word in self.words(action["exec"]["command"])]
        ran = subprocess.run(
            words, env=self.environment, capture_output=True, text=True, timeout=PATIENCE_S, check=False
        )
        assert "Traceback" not in ran.stderr, ran.stderr
        assert bool(ran.returncode) == bool(ran.stderr), ran
        return ran.stderr
