"""For tests that run a node's peer layer without its driver."""

from leaderlease.node.connections.peers import Peers
from leaderlease.paxos.messages import Ping, Pong


def answer_ping(peers: Peers, member: str, message: object) -> None:
    """Answer a ping as the driver does, and ignore other messages. A link that is silent for 2 s is dropped."""
    if isinstance(message, Ping):
        peers.reply(member, Pong(message.request, message.sent_us, 0))
