"""An immutable model of a client: its messages, when it considers itself the holder, and how its lease ends."""

from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from simulation.explore.values import DURATION, Said, remembered, rule


class Client(Struct, frozen=True):
    """A client that requests the lease once.

    Attributes:
        phase: idle, wanted, held (it believes it holds the lease), ending (its work is still stopping) or ended.
        node: The node it is connected to, if ``is_connected``.
        request: The number of its last request.
        left: The remaining validity in time steps. At zero, its work has been killed.
        has_spoken: Whether it has sent a request or keepalive in this time step.
        how: Why it ended: cancelled, released, lost, lapsed or refused.
        may_be_granted: Whether a node may have sent a grant that the client did not receive (S9).
        is_owing: Whether it has sent a release that no majority has confirmed yet.
    """

    phase: str
    nonce: str
    node: int
    request: int = 0
    term: int = 0
    left: int = 0
    has_spoken: bool = False
    how: str = ""
    is_connected: bool = False
    may_be_granted: bool = False
    is_owing: bool = False


Step = tuple[Client, tuple[Said, ...]]


@remembered
def client_step(client: Client, event: Any) -> tuple[Any, ...]:
    """Apply a local action or a node's message to a client. Return its new state and outgoing messages.

    Messages after "closed" are sent over the client's next connection.
    """
    return _hear(client, event) if isinstance(event, Said) else _WISHES[event](client)


def _ask(client: Client, term: int = 0) -> Step:
    client = replace(client, request=client.request + 1, has_spoken=True, is_connected=True)
    return client, (Said("ask", client.nonce, client.request, term),)


def _release(client: Client) -> Said:
    """Return a release. It names the term, unless the client never held one (S20)."""
    return Said("release", client.nonce, term=client.term)


def _want(client: Client) -> Step:
    return _ask(replace(client, phase="wanted"))


def _renew(client: Client) -> Step:
    return replace(client, has_spoken=True), (Said("keepalive"),)


def _cancel(client: Client) -> Step:
    owes = client.may_be_granted and rule("S9")
    sent = [Said("cancel", client.nonce, client.request)]
    sent.append(_release(client) if owes else Said("closed"))
    return replace(client, phase="ended", how="cancelled", is_owing=owes, is_connected=owes), tuple(sent)


def _lose_connection(client: Client) -> Step:
    moved, closed = replace(client, node=1 - client.node), Said("closed")
    if client.is_owing:
        return moved, (closed, _release(client))
    if client.phase not in ("wanted", "held"):
        return replace(moved, is_connected=False), (closed,)
    moved, sent = _ask(replace(moved, may_be_granted=True), client.term if client.phase == "held" else 0)
    return moved, (closed, *sent)


def _stop(client: Client) -> Step:
    """Begin stopping the work. If rule S7 is disabled, release the lease before the work has stopped."""
    return replace(client, phase="ending", how="released"), () if rule("S7") else (_release(client),)


def _finish(client: Client) -> Step:
    """Handle the completion of the client's work. If the lease was lost, disconnect without releasing it."""
    ended = replace(client, phase="ended", left=0)
    if client.how == "released" and rule("S7"):
        return replace(ended, is_owing=True), (_release(client),)
    return replace(ended, is_connected=False), (Said("closed"),)


def _age(client: Client) -> Step:
    client = replace(client, has_spoken=False, left=max(0, client.left - 1))
    if client.phase not in ("held", "ending") or client.left:
        return client, ()
    return replace(client, phase="ended", how="lapsed", is_connected=False), (Said("closed"),)


_WISHES = {
    "asks": _want,
    "renews": _renew,
    "cancels": _cancel,
    "loses its connection": _lose_connection,
    "stops": _stop,
    "has ended its work": _finish,
    "time": _age,
}


def _hear(client: Client, said: Said) -> Step:
    left, is_its = DURATION - said.age, said.nonce == client.nonce
    match said.kind:
        case "asks":
            return replace(client, has_spoken=True), (Said("keepalive"),)
        case "done" if client.is_owing:
            if said.nonce:
                return client, (_release(client),)
            return replace(client, is_owing=False, is_connected=False), (Said("closed"),)
        case "granted" if client.phase == "wanted":
            if left <= 0:
                # The grant expired before it arrived, so the client never acted on it.
                return _ask(replace(client, may_be_granted=True))
            return replace(client, phase="held", term=said.term, left=left), ()
        case "granted" if client.phase == "held":
            if said.term != client.term:
                return _lose(client)
            return replace(client, left=max(client.left, left)), ()
        case "kept alive" if client.phase == "held" and not is_its and rule("S1"):
            return _ask(client, client.term)
        case "kept alive" if client.phase == "held" and said.is_renewed:
            return replace(client, left=max(client.left, left)), ()
        case "lost" if client.phase == "held" and is_its:
            return _lose(client)
        case "refused" if said.request == client.request and client.phase == "held":
            return _lose(client)
        case "refused" if said.request == client.request and client.phase == "wanted":
            return replace(client, phase="ended", how="refused", is_connected=False), (Said("closed"),)
    return client, ()


def _lose(client: Client) -> Step:
    return replace(client, phase="ending", how="lost"), (Said("drop", client.nonce),)
