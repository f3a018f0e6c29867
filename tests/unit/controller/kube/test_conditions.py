"""The operator replaces its own conditions in a status, and keeps those of other controllers."""

import ast
import importlib
from collections.abc import Iterator
from pathlib import Path

from leaderlease import controller
from leaderlease.controller.kube.conditions import OWN_TYPES, status_patch


def types_in_the_source() -> Iterator[str]:
    """Yield the type of each ``Condition`` that the source builds from a constant."""
    package = Path(controller.__file__).parent
    for file in package.rglob("*.py"):
        module = ".".join(file.relative_to(package.parents[1]).with_suffix("").parts)
        for node in ast.walk(ast.parse(file.read_text())):
            match node:
                case ast.Call(func=ast.Name("Condition"), args=[ast.Constant(str(kind)), *_]):
                    yield kind
                case ast.Call(func=ast.Name("Condition"), args=[ast.Name(name), *_]) if name.isupper():
                    yield getattr(importlib.import_module(module), name)


def test_every_condition_that_the_operator_writes_counts_as_its_own() -> None:
    """Any other would never be removed, and would be written twice, which the API server refuses."""
    written = set(types_in_the_source())
    assert {"Ready", "Impaired", "WatchesRefused"} <= written
    assert written - OWN_TYPES == set()


def test_impaired_condition_is_replaced_and_removed_beside_that_of_another_controller() -> None:
    other, stalled, broken = (
        {"type": "Audited", "reason": "Passed"},
        {"type": "Impaired", "reason": "DiskStalled"},
        {"type": "Impaired", "reason": "LinkBroken"},
    )
    old = {"conditions": [stalled, other]}
    assert status_patch({"conditions": [broken]}, old) == {"conditions": [broken, other]}
    assert status_patch({"conditions": []}, old) == {"conditions": [other]}
