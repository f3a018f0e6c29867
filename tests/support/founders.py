"""The decision of a blank founder that has heard these hellos."""

from msgspec.structs import replace

from leaderlease.node.config import NodeConfig
from leaderlease.node.lifecycle.decision import Decision, decide
from leaderlease.node.lifecycle.evidence import hear
from leaderlease.node.lifecycle.facts import Answer, Disk, Facts
from leaderlease.node.lifecycle.report import standing_in
from leaderlease.wire.session import Hello


def decision_after(config: NodeConfig, member: str, hellos: dict[str, Hello]) -> Decision:
    """Return what a blank node decides when it has waited long enough, and the nodes of these names have answered."""
    answers = tuple(Answer(dict(config.peers)[name], standing_in(hello)) for name, hello in hellos.items())
    silent = tuple(Answer(at, None, "silent") for name, at in config.peers if name not in (config.name, *hellos))
    facts = Facts(settings=config, disk=Disk(member=member), answers=answers + silent)
    for answer in answers:
        facts = hear(facts, answer.standing)
    return decide(replace(facts, waited_s=1e6))
