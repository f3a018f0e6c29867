"""The lock files agree with pyproject.toml and with each other."""

import re

import pytest
from packaging.requirements import Requirement

import lock
from release.locks import locked

INPUTS = lock.inputs()


def versions(name: str, python: str = "3.14.0") -> dict[str, str]:
    return locked(lock.FOLDER / f"{name}.txt", python)


@pytest.mark.parametrize("name", INPUTS)
def test_a_lock_satisfies_the_ranges_of_the_package(name: str) -> None:
    assert (lock.FOLDER / f"{name}.in").read_text() == INPUTS[name], "run make lock"
    pinned = versions(name)
    for wanted in map(Requirement, re.findall(r"(?m)^\w.*", INPUTS[name])):
        if wanted.marker is None or wanted.marker.evaluate({"python_version": "3.14"}):
            assert pinned[wanted.name] in wanted.specifier


@pytest.mark.parametrize("name", INPUTS)
def test_a_lock_has_only_exact_versions_with_hashes_and_names_no_index(name: str) -> None:
    text = (lock.FOLDER / f"{name}.txt").read_text()
    assert "://" not in text
    for entry in re.sub(r"(?m)^ *#.*\n|\\\n", "", text).splitlines():
        assert re.fullmatch(r"[\w.-]+==[\w.]+( ; [^-]*[^- ])?( +--hash=sha256:[0-9a-f]{64})+", entry)


@pytest.mark.parametrize("python", ["3.14.0", "3.15.0"])
def test_the_images_have_the_versions_that_the_tests_use(python: str) -> None:
    names = ("build", "agent", "operator", "test", "dev")
    build, agent, operator, test, dev = (versions(name, python).items() for name in names)
    assert agent < operator < test < dev
    assert build < test


@pytest.mark.parametrize("file", ["Makefile", "Dockerfile"])
def test_pip_installs_a_lock_without_resolving_it_again(file: str) -> None:
    """Otherwise a new release of a locked package can make the installation fail."""
    installs = re.findall(r"\binstall .*--require-hashes.*", (lock.ROOT / file).read_text())
    assert installs
    assert [line for line in installs if "--no-deps" not in line] == []
