"""Which alerts reach a person, under the ``inhibit_rules`` of docs/monitoring.md."""

import re
from collections.abc import Iterable, Sequence
from typing import Any

import yaml

from support.manual import block
from support.staged.series import Labels

_MATCHER = re.compile(r'(\w+) ?(=~|!~|!=|=) ?"?(.*?)"?')


def _matches(matchers: Iterable[str], alert: Labels) -> bool:
    def holds(matcher: str) -> bool:
        parts = _MATCHER.fullmatch(matcher)
        assert parts, matcher
        label, operator, value = parts.groups()
        is_same = re.fullmatch(value if "~" in operator else re.escape(value), alert.get(label, "")) is not None
        return is_same != operator.startswith("!")

    return all(map(holds, matchers))


def _inhibits(rule: Any, source: Labels, target: Labels) -> bool:
    sources, targets = rule["source_matchers"], rule["target_matchers"]
    return (
        _matches(sources, source)
        and _matches(targets, target)
        # Alerts that match both sides do not inhibit each other.
        and not (_matches(targets, source) and _matches(sources, target))
        and all(source.get(label) == target.get(label) for label in rule.get("equal", ()))
    )


def notified(evaluations: Iterable[Sequence[Labels]]) -> list[Labels]:
    """Return an alert for each time that it begins to fire without being inhibited.

    Args:
        evaluations: The alerts that are firing at each evaluation of the rules.
    """
    rules = yaml.safe_load(block("monitoring.md", "yaml", "inhibit_rules"))["inhibit_rules"]
    found: list[Labels] = []
    known: list[Labels] = []
    for firing in evaluations:
        known = [alert for alert in known if alert in firing]
        for alert in firing:
            if alert not in known and not any(_inhibits(rule, other, alert) for rule in rules for other in firing):
                known.append(alert)
                found.append(alert)
    return found
