"""Shows what ``why`` makes of a sidecar, and rewords its reports so that only their codes can be right."""

import json
import re

from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.facts import Facts, LeaseFacts, PodFacts, SidecarReport
from leaderlease.wire.spec import Spec

MISLEADING = ("other words", "could not connect to a:1: TLS: its certificate is not trusted (x)")


def reason_for(report: SidecarReport | None) -> str:
    """Return the reason of ``why`` for a declared, vacant lease whose only pod gives this report."""
    pod = PodFacts(name="a", leases=frozenset({"x"}), sidecar="injected", endpoints=("alias:7400",), report=report)
    return explain(Facts(name="test/x", lease=LeaseFacts(spec=Spec(3_000)), endpoints=("n:7400",), pods=(pod,))).reason


def reworded(log: str, text: str) -> str:
    """Return a text or JSON log in which every message is ``text``."""
    log = re.sub(r'"msg":"(?:[^"\\]|\\.)*"', f'"msg":{json.dumps(text)}', log)
    return re.sub(r"(?m)^(\S+ \S+ [A-Z] \S+: ).*?( \[event=.*\])?$", rf"\g<1>{text}\2", log)
