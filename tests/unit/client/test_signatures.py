"""Python evaluates an annotation when a program asks for it, as a framework or an autospec of a mock does."""

import inspect

import pytest

import leaderlease
from leaderlease import blocking, testing


@pytest.mark.parametrize("module", [leaderlease, blocking, testing], ids=lambda module: module.__name__)
def test_each_public_function_and_method_has_a_signature(module):
    public = [getattr(module, name) for name in getattr(module, "__all__", dir(module)) if not name.startswith("_")]
    classes = filter(inspect.isclass, public)
    methods = [value for one in classes for name, value in inspect.getmembers(one) if not name.startswith("_")]
    functions = list(filter(inspect.isfunction, [*public, *methods]))
    assert functions
    for function in functions:
        assert inspect.signature(function).return_annotation is not inspect.Signature.empty, function
