"""Reads a lock file."""

import re
from pathlib import Path

from packaging.requirements import Requirement


def locked(lock: Path, python: str) -> dict[str, str]:
    """Return the names and versions that a lock file installs on Linux with one version of CPython."""
    environment = {
        "sys_platform": "linux",
        "implementation_name": "cpython",
        "platform_python_implementation": "CPython",
        "python_full_version": python,
        "python_version": ".".join(python.split(".")[:2]),
    }
    pins = map(Requirement, re.findall(r"(?m)^(\w.*) \\$", lock.read_text()))
    return {
        pin.name: str(pin.specifier).removeprefix("==")
        for pin in pins
        if pin.marker is None or pin.marker.evaluate(environment)
    }
