"""Prints the version of Python and of each installed package, as JSON."""

import json
import platform
import re
from importlib.metadata import distributions

packages = {re.sub(r"[-_.]+", "-", one.name).lower(): one.version for one in distributions()}
print(json.dumps({"python": platform.python_version(), "packages": packages}))
