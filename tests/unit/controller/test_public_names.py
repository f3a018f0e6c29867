"""The operator avoids private APIs of kopf and the Kubernetes client, which can change in any release."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[3] / "operator" / "leaderlease"
PRIVATE_PATH = re.compile(r"\b(kopf|kubernetes)(\.\w+)*\._[a-z]")
NAMED_TUPLE = ("_replace", "_asdict", "_fields")
"""Public in spite of the underscore."""


def is_private(name: object) -> bool:
    return isinstance(name, str) and name.startswith("_") and not name.endswith("__") and name not in NAMED_TUPLE


def private_names(text: str) -> Iterator[str]:
    """Yield each private name that the source text uses from another object or module, and each use of ``get_name``."""
    for node in ast.walk(ast.parse(text)):
        match node:
            case ast.Attribute(value=ast.Name(id="self" | "cls")):
                pass
            case ast.Attribute(attr=name) | ast.keyword(arg=name) if is_private(name) or name == "get_name":
                yield str(name)
            case ast.Call(func=ast.Name(id="getattr" | "hasattr" | "setattr"), args=[_, ast.Constant(value=name), *_]):
                yield from [str(name)] * is_private(name)
            case ast.ImportFrom(module=module, names=names):
                yield from (one.name for one in names if PRIVATE_PATH.search(f"{module}.{one.name}"))
            case ast.alias(name=name) | ast.Constant(value=str(name)) if PRIVATE_PATH.search(name):
                yield name


def test_operator_uses_no_private_library_apis() -> None:
    """Other packages need no check, because import contracts keep kopf and the Kubernetes client out of them."""
    files = [*(SOURCE / "controller").rglob("*.py"), SOURCE / "cli" / "operator.py"]
    assert {str(file): found for file in files if (found := list(private_names(file.read_text())))} == {}


@pytest.mark.parametrize(
    "text",
    [
        "loader._user",
        "self._client._pool",
        "call_api(_request_timeout=1)",
        "getattr(loader, '_user')",
        "from kopf._cogs.clients import api",
        "from kopf import _core",
        "import kubernetes.aio._x",
        "logging.getLogger('kopf._cogs.clients.watching')",
        "task.get_name()",
    ],
)
def test_checker_detects_use_of_private_name(text: str) -> None:
    assert list(private_names(text))
