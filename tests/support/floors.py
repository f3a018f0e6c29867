"""Print the lowest dependency versions that pyproject.toml allows, as pip constraints for the nightly tests."""

import re
import tomllib
from pathlib import Path

PROJECT = Path(__file__).parents[2] / "pyproject.toml"


def floors() -> list[str]:
    """Return ``name==version`` for each runtime dependency. Development tools are not pinned."""
    project = tomllib.loads(PROJECT.read_text())["project"]
    extras = project["optional-dependencies"]
    found = [
        re.match(r"([\w.-]+)(?:\[\w+\])?>=([\d.]+)", one)
        for one in (*project["dependencies"], *extras["node"], *extras["operator"])
    ]
    return [f"{one[1]}=={one[2]}" for one in found if one]


if __name__ == "__main__":
    print("\n".join(floors()))
