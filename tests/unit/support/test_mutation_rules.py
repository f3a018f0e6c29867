"""Tests for the rules that let ``make mutation`` accept surviving mutants. ``«old|new»`` marks each mutation."""

import re
from collections import Counter
from textwrap import indent

import pytest

from simulation.mutants.changes import Variant
from simulation.mutants.edits import Kind
from simulation.mutants.equivalence import RULES, rule_for
from simulation.mutants.exemptions import EXEMPT, listed_name, parse
from simulation.mutants.general import report, unsettled
from simulation.mutants.groups import GROUPS, selected
from simulation.mutants.trials import FAILED, SURVIVED, UNDECIDED

ACCEPTED = {
    "wording": [
        'raise ConfigError(f"«|XX»nonce: {nonce!r} is used")',
        'raise ConfigError(«f"nonce: {nonce!r} is used"|None»)',
        'log.info("elected: %s", «name|None»)',
        "print_error(text«, extra=about(name)|»)",
        "extra = about(name, term=«term|None»)",
    ],
    "stays_false": ["is_held = «False|None»", 'end(«""|None»)'],
    "infinity": ['return float("«inf|INF»")'],
    "empty_callback": ["append(record, lambda: «None|0»)"],
    "placeholder": [
        'self.hook: Hook = «lambda name: ""|None»',
        "self.hook: Hook = lambda on_end: on_end(«False|True»)",
    ],
    "request_number": ["wire.ReleaseRequest(«0|1», name)", "wire.ReleaseRequest(request=«0|None», name=name)"],
    "ordered_set": ['self.keys[key] = «None|""»'],
    "strict_zip": ["zip(a, b, strict=«True|False»)", "zip(a, b«, strict=True|»)"],
    "tie": ["return a if a «>|>=» b else b", "if a «>|>=» self.b: self.b = a", "if (a := f()) «<|<=» b: b = a"],
    "time_is_set": ["return «0|1» < self.due_ms <= now_ms"],
    "default_argument": ["asyncio.sleep(1«, result=None|»)", "asyncio.Queue(«0|»)"],
}
REJECTED = {
    "wording": [
        'raise «ConfigError|ValueError»("it is used")',
        'return "«final|FINAL»"',
        'return "no quorum" if is_lost« | or True »else ""',
        "log.append(«record|None»)",
    ],
    "stays_false": ["is_held = «True|None»", "is_held = «False|True»", "term = «0|None»"],
    "infinity": ['return "«inf|INF»"', 'return float("«inf|XXinfXX»")'],
    "empty_callback": ["append(record, lambda: «reply()|None»)", "append(record, «lambda: None|None»)"],
    "placeholder": [
        "self.hook: Hook = lambda name: release(«name|None»)",
        "self.limit: int = «0|1»",
        "def reset():\n    self.hook: Hook = «lambda: 0|None»",
    ],
    "request_number": [
        "wire.AcquireRequest(0, name, «0|1»)",
        "wire.AcquireRequest(request=0, term=«0|1»)",
        "wire.CancelRequest(«number|None»)",
        "wire.Failed(«0|1», code)",
    ],
    "ordered_set": ["self.values[key] = «value|None»", 'self.timer = «None|""»', 'document["holder"] = «None|""»'],
    "strict_zip": ["zip(a, b, strict=«False|True»)", "zip(a, «b, |»strict=True)", "decode(a, strict=«True|False»)"],
    "tie": [
        "return now_ms «<|<=» expires_ms",
        "return a if a «>|>=» b else c",
        "return a if a «==|!=» b else b",
        "if a «>|>=» b: b = a; promise()",
        "if a «>|>=» b: b = a\nelse: refuse()",
        "if b < a «<=|<» limit: b = a",
    ],
    "time_is_set": [
        "return «0|1» < term <= last",
        "return «0|1» < remaining_ms",
        "return «0|1» < duration_ms <= DURATION_MAX_MS",
        "return 0 «<|<=» due_ms <= now_ms",
    ],
    "default_argument": ["asyncio.Queue(«1|»)", "asyncio.sleep(«1, |»None)", "asyncio.sleep(«0|»)", "self.end(«0|»)"],
}
KINDS = {
    Kind.NONE: ["f(«a|None»)", 'a = «None|""»'],
    Kind.FLAG: ["f(«True|False»)"],
    Kind.NUMBER: ["f(«0|1»)", "f(«0.0|1.0»)"],
    Kind.STRING: ['f("«a|A»")'],
    Kind.BOUNDARY: ["a «<|<=» b"],
    Kind.NEGATION: ["a «is|is not» None", "«not |»a"],
    Kind.AND_OR: ["a «and|or» b", "a and b «and|or» c", "a or b «and|or» c"],
    Kind.BRANCH: ["a if «b|(b) or True» else c", "a if «b and d|(b and d) and False» else c"],
    Kind.OPERATOR: ["a «+|-» b", "a «+=|=» 1", "«-|+»a"],
    Kind.ARGUMENT: ["f(a«, b|»)"],
    Kind.OTHER: ["a.«partition|rpartition»(b)", "while a: «break|return»"],
}
ONE_BOUNDARY = parse('["A reason."]\n"client:Lease.__init__" = { boundary = 1 }')


def variant(example: str) -> Variant:
    source = "def __init__(self):\n" + indent(example, "    ")
    old, new = (re.sub(r"«(.*)\|(.*)»", side, source) for side in (r"\1", r"\2"))
    return Variant(
        name=example, module="client/lease", place="Lease.__init__", lines=range(0), original=old, changed=lambda: new
    )


@pytest.mark.parametrize("rule", [rule.__name__ for rule in RULES])
def test_exemption_rule_matches_harmless_mutations(rule: str) -> None:
    for example in ACCEPTED[rule]:
        assert rule_for(variant(example).edit()) == rule, example


@pytest.mark.parametrize("rule", [rule.__name__ for rule in RULES])
def test_exemption_rule_does_not_match_similar_mutations_that_change_behavior(rule: str) -> None:
    for example in REJECTED[rule]:
        assert rule_for(variant(example).edit()) is None, example


@pytest.mark.parametrize("kind", Kind)
def test_mutations_are_classified_by_their_syntax(kind: Kind) -> None:
    for example in KINDS[kind]:
        assert variant(example).edit().kind is kind, example


@pytest.mark.parametrize(
    ("found", "passes"),
    [
        pytest.param({"a «<|<=» b": SURVIVED, "c «<|<=» d": FAILED}, True, id="as listed"),
        pytest.param({"a «<|<=» b": SURVIVED, "a if a «<|<=» b else b": SURVIVED}, True, id="another by rule"),
        pytest.param({"a «<|<=» b": SURVIVED, "c «<|<=» d": SURVIVED}, False, id="more"),
        pytest.param({"a «<|<=» b": FAILED}, False, id="fewer"),
        pytest.param({"a «<|<=» b": SURVIVED, "a «+|-» b": SURVIVED}, False, id="another kind"),
        pytest.param({"a «<|<=» b": SURVIVED, "a «+|-» b": UNDECIDED}, False, id="untried"),
    ],
)
def test_mutation_run_passes_only_if_surviving_mutants_match_exemption_list(
    found: dict[str, str], passes: bool
) -> None:
    assert report([variant(example) for example in found], found, ONE_BOUNDARY) is passes


def test_second_run_skips_mutants_that_are_already_killed_or_exempt() -> None:
    found = {"a «<|<=» b": SURVIVED, "a «+|-» b": SURVIVED, "f(«0|1»)": FAILED, "f(«1|2»)": UNDECIDED}
    left = unsettled([variant(example) for example in found], found, ONE_BOUNDARY)
    assert [one.name for one in left] == ["a «+|-» b", "f(«1|2»)"]


def test_each_exemption_names_exactly_one_mutated_function() -> None:
    modules = selected(list(GROUPS))
    places = Counter(listed_name(module, place) for module in modules for place in modules[module])
    assert {site.place for site in EXEMPT if places[site.place] != 1} == set()
