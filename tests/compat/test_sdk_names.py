"""The SDK preserves the public names, arguments and defaults of the latest release."""

import inspect
import re
from functools import partial
from types import ModuleType

import pytest

import leaderlease
from compat import sdk
from compat.promises import PROMISES
from leaderlease import blocking, testing

MODULES = {"leaderlease": leaderlease, "leaderlease.blocking": blocking}
"""The modules with a client."""
PUBLIC = {**MODULES, "leaderlease.testing": testing}


def public_names() -> list[str]:
    """Return the public names of the latest release. While recording, add the current ones."""
    names = {name for name in PROMISES.known("sdk") if not name.endswith(".Client.quorum")}
    if PROMISES.is_recording:
        for prefix, module in MODULES.items():
            public = {f"{prefix}.{name}": getattr(module, name) for name in dir(module) if not name.startswith("_")}
            names.update(path for path, value in public.items() if callable(value) or sdk.is_annotation(value))
        names.update(f"leaderlease.testing.{name}" for name in testing.__all__)
    return sorted(names)


@pytest.mark.parametrize("path", public_names())
def test_public_classes_and_functions_are_backward_compatible(path: str) -> None:
    prefix, _, name = path.rpartition(".")
    if not hasattr(PUBLIC[prefix], name):
        assert path in PROMISES.may_go, f"{path}: is gone"
        return
    described = sdk.describe(name if prefix in MODULES else path, getattr(PUBLIC[prefix], name))
    PROMISES.check("sdk", path, described, partial(sdk.lost, where=path))


@pytest.mark.parametrize(("prefix", "module"), list(MODULES.items()), ids=list(MODULES))
def test_quorum_api_of_the_client_is_backward_compatible(prefix: str, module: ModuleType) -> None:
    path = f"{prefix}.Client.quorum"
    # A client connects only when its block begins.
    described = sdk.describe("quorum", type(module.connect().quorum))
    PROMISES.check("sdk", path, described, partial(sdk.lost, where=path))


def test_package_exposes_its_version() -> None:
    assert re.match(r"\d+\.\d+", leaderlease.__version__)


def test_blocking_client_takes_the_arguments_of_the_async_client() -> None:
    taken = {"endpoints", "name", *leaderlease.ConnectOptions.__annotations__}
    assert taken == set(inspect.signature(leaderlease.Client).parameters)


@pytest.mark.parametrize("module", MODULES.values(), ids=list(MODULES))
@pytest.mark.parametrize(
    ("method", "implied"), [("change", []), ("add", ["add"]), ("remove", ["remove"]), ("replace", ["add", "remove"])]
)
def test_membership_helper_methods_accept_the_same_options_as_the_change_method(
    module: ModuleType, method: str, implied: list[str]
) -> None:
    expected = inspect.signature(leaderlease.connect().quorum.change).parameters.keys() - implied
    assert inspect.signature(getattr(module.connect().quorum, method)).parameters.keys() - {"name"} == expected
