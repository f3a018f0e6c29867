"""The modeled system: two clients, the two nodes that serve them, three acceptors, and the messages between them.

A world is a list of interned values. A state is the tuple of their identities.
"""

from collections import deque
from collections.abc import Iterable
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from leaderlease.paxos.messages import Chosen, Peek, Peeked, Renew, Renewed, StepDown
from simulation.explore.client import Client, client_step
from simulation.explore.member import Member, member_step, restarted
from simulation.explore.node import LOOKS_MAX, node_step
from simulation.explore.state import SOON_MS, Node, older
from simulation.explore.values import DURATION, MEMBERS, Said, one

NODE: Final = 3
CLIENT: Final = 5
REQUESTS: Final = 7
ANSWERS: Final = 13
UP: Final = 19
DOWN: Final = 23
PAST: Final = 27
"""Start indexes in a world: nodes, clients, and links (node to acceptor and back, client to node and back)."""

World = list[Any]


class Violated(Exception):
    """A check has failed."""


class LateBallot(Violated):
    """A lease outlasts its release, because the node that its holder had left has granted it again."""


class Past(Struct, frozen=True):
    """The remaining budget of faults, time steps and delays, and the history that the checks need.

    Attributes:
        slow: Links whose messages are overtaken by all others until one arrives.
        has_slow_disks: Each write is a separate event.
        is_prompt: Every release and cancellation has reached a live node, so no client has to wait for expiry.
        is_pausing: No new candidate is admitted after the first grant.
        is_released: A third party has released the lease.
        term: The highest term granted.
    """

    faults: int
    steps: int
    delays: int
    slow: frozenset[int] = frozenset()
    has_slow_disks: bool = False
    is_prompt: bool = True
    is_pausing: bool = False
    is_released: bool = False
    term: int = 0


def begin(past: Past) -> World:
    """Return the initial world."""
    clients = (Client("idle", "a" * 32, 0), Client("idle", "b" * 32, 1))
    return [one(value) for value in (*(Member(),) * 3, *(Node(),) * 2, *clients, *((),) * 20, past)]


def note(world: World, **changes: Any) -> None:
    """Update the given fields of the world's ``Past``, which stores the fault budget and the history."""
    world[PAST] = one(replace(world[PAST], **changes))


def put(world: World, place: int, message: Any) -> None:
    """Put a message on a link."""
    world[place] = one((*world[place], one(message)))


def take(world: World, place: int) -> Any:
    """Take the first message off a link."""
    message, world[place] = world[place][0], one(world[place][1:])
    return message


def guards(world: World, nonce: str) -> int:
    """Return how many acceptors have a running lease timer for the holder with this nonce."""
    return sum(member.guards() == nonce for member in world[:NODE])


# --- message delivery ------------------------------------------------------------------------------------------------


def links_of(node: int) -> Iterable[int]:
    """Return the indexes of a node's links to and from the acceptors."""
    return *range(REQUESTS + 3 * node, REQUESTS + 3 * node + 3), *range(ANSWERS + 3 * node, ANSWERS + 3 * node + 3)


def tell_node(world: World, number: int, *event: Any) -> None:
    """Deliver an event to a node, process its local acceptor's replies, and queue its outgoing messages."""
    todo = deque([event])
    while todo:
        before = world[NODE + number]
        world[NODE + number], sent = node_step(number, before, world[number], one(todo.popleft()))
        _forget_polls(world, number, before, sent)
        if before.running is not None and not _is_awaited(world, number, before.running):
            for place in range(ANSWERS + 3 * number, ANSWERS + 3 * number + 3):
                if any(_number_of(message) == 0 for message in world[place]):
                    world[place] = one(tuple(message for message in world[place] if _number_of(message)))
        for to, message in sent:
            if to == MEMBERS[number]:
                todo += _at_member(world, number, to, message)
            elif isinstance(to, str):
                if to == MEMBERS[2] and isinstance(message, Chosen | StepDown):
                    continue  # The third member is only an acceptor.
                put(world, REQUESTS + 3 * number + MEMBERS.index(to), message)
            elif _is_connected(world, to - 1, number):
                put(world, DOWN + 2 * (to - 1) + number, message)


def _is_awaited(world: World, number: int, answer: Any) -> bool:
    """Return whether a node still waits for replies to this ballot."""
    running = world[NODE + number].running
    return running is not None and running.ballot == answer.ballot


def _forget_polls(world: World, number: int, before: Node, sent: Any) -> None:
    """Drop the messages of finished renewal rounds and reads, because their request numbers may be reused."""
    if before.polls is world[NODE + number].polls:
        return
    new = {_number_of(message) for _, message in sent}
    over = {poll.number for poll in before.polls} - {poll.number for poll in world[NODE + number].polls} | new - {0}
    for place in links_of(number):
        if any(_number_of(message) in over for message in world[place]):
            world[place] = one(tuple(message for message in world[place] if _number_of(message) not in over))


def _number_of(message: Any) -> int:
    if isinstance(message, Renew | Renewed):
        return message.attempt
    return message.request if isinstance(message, Peek | Peeked) else 0


def _is_connected(world: World, client: int, node: int) -> bool:
    """Return whether a message sent now would reach the client, which requires that no "closed" is in flight."""
    who = world[CLIENT + client]
    if not who.is_connected or who.node != node:
        return False
    return all(said.kind != "closed" for said in world[UP + 2 * client + node])


def _at_member(world: World, member: int, origin: str, message: Any) -> list[tuple[Any, ...]]:
    """Deliver a message to an acceptor, and return the resulting events for the node in the same process."""
    is_slow = world[PAST].has_slow_disks
    world[member], answers, released = member_step(world[member], origin, message, is_slow)
    events: list[tuple[Any, ...]] = []
    if released is not None and member < 2:
        events.append(("timers_stopped", message.ballot, released, origin == MEMBERS[member]))
    for to, answer in answers:
        if to == MEMBERS[member]:
            events.append(("answer", to, answer))
        elif _number_of(answer) or _is_awaited(world, MEMBERS.index(to), answer):
            put(world, ANSWERS + 3 * MEMBERS.index(to) + member, answer)
    return events


def ask_member(world: World, node: int, member: int) -> None:
    """Deliver a node's next message to a member."""
    message = take(world, REQUESTS + 3 * node + member)
    if isinstance(message, Chosen | StepDown):
        tell_node(world, member, "learn" if isinstance(message, Chosen) else "end_for_others", message)
        return
    for event in _at_member(world, member, MEMBERS[node], message):
        tell_node(world, member, *event)


def write(world: World, member: int) -> None:
    """Complete a member's pending write."""
    for event in _at_member(world, member, "", "written"):
        tell_node(world, member, *event)


def answer_node(world: World, node: int, member: int) -> None:
    """Deliver an acceptor's next reply to a node."""
    tell_node(world, node, "answer", MEMBERS[member], take(world, ANSWERS + 3 * node + member))


def hear_client(world: World, client: int, node: int) -> None:
    """Deliver a client's next message to a node."""
    is_paused = world[PAST].is_pausing and world[PAST].term > 0
    tell_node(world, node, "hear", client + 1, take(world, UP + 2 * client + node), is_paused)


def hear_node(world: World, client: int, node: int) -> None:
    """Deliver a node's next message to a client."""
    tell_client(world, client, take(world, DOWN + 2 * client + node))


def tell_client(world: World, number: int, event: Any) -> None:
    """Deliver an event to a client, and queue its outgoing messages."""
    before = world[CLIENT + number]
    if event in ("cancels", "has ended its work") and world[UP + 2 * number + 1 - before.node]:
        # The previous node has not detected the disconnect yet, and may still acquire the lease for this client.
        note(world, is_prompt=False)
    after, sent = client_step(before, one(event))
    world[CLIENT + number] = after
    node = before.node
    for said in sent:
        put(world, UP + 2 * number + node, said)
        if said.kind == "closed":
            world[DOWN + 2 * number + node] = one(())
            node = after.node
    if (before.phase, after.phase) == ("wanted", "held"):
        if after.term <= world[PAST].term:
            raise Violated(f"client {number} gets term {after.term} after term {world[PAST].term} was granted")
        note(world, term=after.term)
    is_told = isinstance(event, Said) and (before.phase, after.phase) == ("held", "ending")
    if is_told and guards(world, after.nonce) >= 2 and not world[PAST].is_released:
        raise Violated(f"client {number} is told that it lost the lease, which a majority guards for it")


# --- faults and time -------------------------------------------------------------------------------------------------


def pass_time(world: World) -> None:
    """Advance the whole system by one time step."""
    if any(world[UP:DOWN]):
        note(world, is_prompt=False)
    for place in range(UP, PAST):
        if world[place]:
            world[place] = one(tuple(one(replace(said, age=min(DURATION, said.age + 1))) for said in world[place]))
    ran_out = []
    for member in range(3):
        before = world[member]
        if before.left > 0:
            world[member] = one(replace(before, left=before.left - 1))
            ran_out += [member] * (before.left == 1)
    for number in (0, 1):
        world[NODE + number] = one(older(world[NODE + number]))
        tell_client(world, number, "time")
    for number in (0, 1):
        if number in ran_out:
            tell_node(world, number, "expired")


def restart(world: World, member: int) -> None:
    """Restart an acceptor and the node in the same process. Only durable state survives."""
    nodes = world[NODE:CLIENT]
    highest = max(*(node.counter for node in nodes), *(each.promised.counter for each in world[:NODE]))
    world[member] = one(restarted(world[member], highest))
    lost = [place + member for place in (REQUESTS, REQUESTS + 3, ANSWERS, ANSWERS + 3)]
    if member < 2:
        world[NODE + member] = one(Node(counter=highest, boot=nodes[member].boot + 1))
        lost += [*links_of(member), UP + member, UP + 2 + member]
        for client in (0, 1):
            if world[CLIENT + client].node == member and world[CLIENT + client].is_connected:
                tell_client(world, client, "loses its connection")
    for place in lost:
        world[place] = one(())
    note(world, is_prompt=False)


def release_for(world: World, client: int, node: int) -> None:
    """Release a client's lease by its nonce as a third party, at either node."""
    note(world, is_released=True)
    tell_node(world, node, "hear", 0, Said("release", world[CLIENT + client].nonce, is_holder=False), False)


def make_forget(world: World, node: int) -> None:
    """Make a node silently stop renewing its lease."""
    note(world, is_prompt=False)
    tell_node(world, node, "forget")


def is_stuck(world: World, node: int) -> bool:
    """Return whether a node waits for replies that will never arrive."""
    state = world[NODE + node]
    return bool(state.running or state.polls) and not any(world[place] for place in links_of(node))


def is_due(world: World, node: int) -> bool:
    """Return whether a node's wakeup timer is due, or will be due in less than one time step."""
    state = world[NODE + node]
    return 0 < state.state().wake_ms <= SOON_MS and state.looks < LOOKS_MAX
