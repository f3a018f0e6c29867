"""Follows the Kubernetes part of docs/tutorial.md."""

import re
import shlex
from collections.abc import Iterator

import pytest

from e2e.harness import kube
from support.manual import ROOT, transcript

SPACE = "tutorial"
POD = re.compile(r"cashier-\w+-\w+")
LEADER = re.compile(r"(\S+) leads with term (\d+)")


@pytest.fixture
def clone(installed: None, spaces: list[str], monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Work in the repository, and delete the tutorial's namespace even after a failure."""
    monkeypatch.chdir(ROOT)
    spaces.append(SPACE)
    yield
    kube.kubectl("delete", "namespace", SPACE, "--ignore-not-found", "--wait=false")


def words(output: str) -> list[str]:
    """Return the words of an output, without pod names, terms, ages, and what only a recent kubectl adds."""
    general = POD.sub("POD", output).replace(f" from {SPACE} namespace", "")
    return re.sub(r"\b\d[\dms]*", "N", general).split()


def run(command: str, shown: str) -> str:
    """Run a command, and compare its output. One that only reads is repeated, because the pods take time."""
    _, verb, *arguments = shlex.split(command)
    is_read = verb in ("get", "logs")

    def look() -> str:
        output = kube.kubectl(verb, *arguments, is_checked=not is_read)
        print(f"$ {command}\n{output}")
        is_as_shown = words(output) == words(shown)
        assert is_as_shown or is_read, output
        return output if is_as_shown else ""

    return kube.until(f"{command} prints {shown!r}", look, poll_s=0.5)


def test_cashier_of_the_tutorial_writes_and_hands_over(clone: None) -> None:
    """The test changes only the name of the pod that is deleted."""
    leaders: list[tuple[str, str]] = []
    for command, output in transcript("tutorial.md"):
        if command.startswith("kubectl"):
            typed = POD.sub(leaders[-1][0], command) if leaders else command
            leaders += LEADER.findall(run(typed, "\n".join(output)))
    (first, first_term), (second, second_term) = leaders
    assert second != first
    assert int(second_term) > int(first_term)
