"""Records the metrics in a Prometheus scrape, and detects backward-incompatible changes to them."""

import re
from typing import Any

from compat.promises import Problems

SAMPLE = re.compile(r"([a-zA-Z_:][a-zA-Z0-9_:]*)(?:\{(.*)\})? \S+")
LABEL = re.compile(r'([a-zA-Z_]\w*)="(?:[^"\\]|\\.)*"')
SUFFIX = re.compile(r"_(bucket|sum|count|total|created)$")


def describe(scrape: str) -> dict[str, Any]:
    """Return the type and the label names of each metric. A metric without samples has None as its labels."""
    found: dict[str, Any] = {}
    for line in scrape.splitlines():
        if line.startswith("# TYPE "):
            name, kind = line.split()[2:4]
            found[name] = {"type": kind, "labels": None}
        elif sample := SAMPLE.match(line):
            name = sample[1] if sample[1] in found else SUFFIX.sub("", sample[1])
            if name in found:
                found[name]["labels"] = sorted(set(LABEL.findall(sample[2] or "")) - {"le"})
    return found


def lost(old: dict[str, Any], new: dict[str, Any]) -> Problems:
    """Yield each metric or label that was removed, and each metric whose type has changed."""
    for name, metric in old.items():
        if name not in new:
            yield name, "is gone"
        elif new[name]["type"] != metric["type"]:
            yield name, f"is a {new[name]['type']} now, not a {metric['type']}"
        elif metric["labels"] and new[name]["labels"] is not None:
            for label in set(metric["labels"]) - set(new[name]["labels"]):
                yield f"{name}{{{label}}}", "is gone"
