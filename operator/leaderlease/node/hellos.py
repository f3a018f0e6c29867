"""Builds the hello messages that voting members and learners send (R8).

For nodes that are neither, see ``lifecycle.report``.
"""

from msgspec.structs import replace

from leaderlease.node.config import NodeConfig
from leaderlease.node.peer_directory import LEARNER
from leaderlease.paxos.membership import Configuration, encode_configuration
from leaderlease.storage.base import Identity
from leaderlease.version import __version__
from leaderlease.wire.session import Hello, own_hello
from leaderlease.wire.standing import Standing


def hello_to_peers(
    config: NodeConfig, identity: Identity, configuration: Configuration, standing: Standing, *, is_learner: bool
) -> Hello:
    """Return the hello message to send to a member. A learner's hello has its epoch set to 0."""
    hello = replace(_hello(config, identity, configuration), initial=standing.founders, standing=standing)
    if is_learner:
        return replace(hello, role=LEARNER, epoch=0)
    return replace(hello, configuration=encode_configuration(configuration))


def hello_to_clients(config: NodeConfig, identity: Identity, configuration: Configuration) -> Hello:
    """Return the hello message that this node sends in response to a client's hello."""
    origin = config.cluster or configuration.cluster
    return replace(_hello(config, identity, configuration), role="node", origin=origin, era=configuration.era)


def _hello(config: NodeConfig, identity: Identity, configuration: Configuration) -> Hello:
    return own_hello(
        "peer",
        cluster=configuration.cluster,
        member=identity.member,
        incarnation=identity.boot.incarnation,
        boot_nonce=identity.boot.boot_nonce,
        earlier=identity.boot.earlier,
        epoch=configuration.epoch,
        name=config.name,
        address=config.address,
        software=__version__,
    )
