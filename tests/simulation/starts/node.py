"""A model of a node's I/O.

In each step, the node exchanges hello messages, calls the real ``decide`` function, and executes the decision.
"""

from msgspec.structs import replace

from leaderlease.node.lifecycle.carried import carry, first_records, merge
from leaderlease.node.lifecycle.decision import Decision, Exit, Found, Join, Resume, SetAside, Stop, Wait, decide
from leaderlease.node.lifecycle.evidence import confirms_locks, hear, note_own_disk, proof_against
from leaderlease.node.lifecycle.facts import Answer, Facts
from leaderlease.paxos.membership import Configuration
from leaderlease.wire.standing import LEARNING, VOTING, WAITING
from simulation.starts import checks
from simulation.starts.network import contacts, expected_at, standing
from simulation.starts.registers import confirmed, is_confirmed
from simulation.starts.world import Host, Truth, World, name_at, quorums, remembered


@remembered
def started(host: Host) -> Host:
    """Return the host after a restart. The node makes its first decision before it dials any peer."""
    host = host.stopped().but(state=WAITING)
    if host.facts.disk.is_damaged and not host.settings.replace_damaged:
        return host.stopped()
    host = host.but(facts=note_own_disk(host.facts))
    return host.but(state=VOTING) if decide(host.facts) == Resume() else host


def step(world: World, me: Host) -> World:
    """Return the model state after the running node ``me`` has exchanged hellos and acted on them once."""
    # In the first round of a process, no incoming connection has arrived yet.
    heard = contacts(world, me, has_listened=me.facts.answers is not None)
    me, decision = _think(me, heard)
    me = checks.note_hellos(world, me, heard)
    world = world.put(me)
    match decision:
        case None:
            return _take_part(world, me, heard)
        case Resume():
            return world.put(_in_state(me, VOTING))
        case Found():
            return _found(world, me, decision)
        case Join():
            return world.put(_join(me, decision.configuration, heard))
        case SetAside():
            checks.check_setting_aside(world, me, carries=decision.carries)
            return world.put(_set_aside(me, carries=decision.carries))
        case Exit():
            return world.put(me.stopped())
        case Wait() | Stop():
            return world


@remembered
def _think(me: Host, heard: tuple[Host, ...]) -> tuple[Host, Decision | None]:
    """Process the hellos from ``heard``, and return the updated node and its decision (None for a voter or learner)."""
    facts = me.facts
    if me.state == WAITING:
        answers = {address: Answer(address, None, "no answer") for _, address in me.settings.peers}
        answers |= {one.settings.address: Answer(one.settings.address, standing(one)) for one in heard}
        waited_s = 0.0 if facts.answers is None else max(facts.waited_s, me.settings.listen_s)
        facts = replace(facts, answers=tuple(answers.values()), waited_s=waited_s)
    for one in heard:
        facts = hear(facts, standing(one), expected_at(one, me.name))
    if me.state != WAITING:
        return _in_state(me.but(facts=facts), me.state), None
    decision = decide(facts)
    is_timed = isinstance(decision, Wait) and decision.is_timed
    return me.but(facts=replace(facts, answers=()), is_timed=is_timed), decision


def _in_state(me: Host, state: str) -> Host:
    """Return ``me`` in the given lifecycle state, discarding the information that it collected while waiting."""
    old = me.facts
    facts = Facts(settings=old.settings, disk=old.disk, history=old.history, listed=old.listed, answers=())
    return me.but(facts=facts, state=state, joined=me.joined if state == LEARNING else None, saw_quorum=False)


def _take_part(world: World, me: Host, heard: tuple[Host, ...]) -> World:
    """Run one step of a voter or learner, which follows membership changes until its data is shown to be stale."""
    known = me.joined or me.configuration
    assert known is not None
    if proof_against(me.facts) or me.facts.latest_era > known.era:
        return world.put(_in_state(me, WAITING))
    if me.is_removed:
        return world.put(started(_set_aside(me, carries=False)) if me.settings.replace_damaged else me.stopped())
    for one in heard:
        theirs = one.configuration
        if one.state != VOTING or theirs is None or one.truth.history != me.truth.history:
            continue
        if theirs.member(me.member) and (me.joined or theirs.epoch > known.epoch):
            return world.put(_in_state(entered(me.but(registers=one.registers), theirs, [one]), VOTING))
        if theirs.epoch > known.epoch:
            return world.put(me.but(joined=theirs) if me.joined else me.but(is_removed=True))
    for quorum in quorums(world):
        if me in quorum.voters and confirms_locks(me.facts, quorum.era) and not is_confirmed(quorum):
            return world.put(*confirmed(quorum))
    return world


def entered(me: Host, configuration: Configuration, sources: list[Host]) -> Host:
    """Return ``me`` after it has stored a configuration in which it is a member."""
    me = _listing(me, configuration).with_disk(configuration=configuration, has_registers=bool(me.registers))
    return checks.note_entry(me.but(facts=note_own_disk(me.facts), carried=()), configuration.era, sources)


def _listing(me: Host, configuration: Configuration) -> Host:
    """Return the node after it has recorded the configuration's era in the ``--known-clusters`` file.

    In Kubernetes, the file is read-only, so the node is returned unchanged.
    """
    is_writable = me.settings.known_clusters and not me.settings.await_permit
    return me.with_facts(listed=max(me.facts.listed, configuration.era)) if is_writable else me


def _found(world: World, me: Host, decision: Found) -> World:
    sources = [world.host(name_at(address)) for address in decision.sources]
    if decision.is_copy:
        return world.put(entered(me.but(registers=sources[0].registers), decision.configuration, sources))
    founders = [me.with_truth(history=len(world.founded)), *sources]
    checks.check_founding(world, founders, decision.configuration)
    records = first_records(merge(one.carried for one in founders), decision.configuration)
    me = entered(me.but(registers=tuple(records)), decision.configuration, founders)
    checks.check_declaration(me)
    return world.put(me)._replace(founded=(*world.founded, decision.configuration.era))


def _join(me: Host, configuration: Configuration, heard: tuple[Host, ...]) -> Host:
    source = next(one for one in heard if one.configuration == configuration)
    history = replace(me.facts.history, copied=(configuration.cluster, configuration.era))
    me = _listing(me, configuration).with_disk(has_registers=True).with_facts(history=history)
    return _in_state(checks.note_copy(me, source).but(joined=configuration, registers=source.registers), LEARNING)


def _set_aside(me: Host, *, carries: bool) -> Host:
    history, configuration = me.facts.history, me.configuration
    if configuration is not None:
        history = replace(history, addresses=tuple(member.address for member in configuration.members))
    blank = me.formatted().with_facts(history=history)
    if not carries:
        return blank.with_truth(has_lock=False, declared=Truth().declared)
    era = configuration.era if configuration else history.copied[1]
    return blank.but(carried=merge([me.carried, carry(me.registers, era)]))
