"""How a blank disk becomes a member (protocol, section 6; R8, H24).

Rule 1: a new cluster is started only under the explicit flag, with a cluster uuid, when every initial member answers
        and is blank. An empty directory alone never starts one.
Rule 2: every member computes the same configuration from all uuids, in any order. It does so only if all have the same
        list of names, because two lists would make two quorums.
Rule 3: a blank member enters the first configuration only if that lists its own uuid: a lost disk is a new member. If a
        cluster runs already, the node may ``join``: it copies first, and waits to be admitted (K3).
Rule 4: the flag applies to the first start only. If a file says that the cluster has run before, blank members have
        lost their disks. They report that and wait until a person decides, because terms would start at 1 again, beside
        old holders.
"""

import asyncio
import logging
import ssl
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final
from uuid import UUID, uuid4

import msgspec

from leaderlease.errors import ConfigError, QuorumUnavailable, WrongDirectory
from leaderlease.node.config import NodeConfig
from leaderlease.node.connection import Connection
from leaderlease.node.known_clusters import is_known
from leaderlease.parsing.hosts import parse_address
from leaderlease.parsing.times import format_duration
from leaderlease.paxos.acceptor import Record
from leaderlease.paxos.membership import (
    MEMBER_KEY,
    Configuration,
    configuration_value,
    first_configuration,
    read_encoded,
)
from leaderlease.storage.base import Storage
from leaderlease.wire.codec import PEER
from leaderlease.wire.reasons import DISKS_LOST, reason_of
from leaderlease.wire.session import Hello, Refused, own_hello
from leaderlease.wire.tls_dial import dial_options

PROBE_PERIOD_S: Final = 0.1
PROBE_TIMEOUT_S: Final = 1.0
BLANK: Final = "blank"

logger = logging.getLogger("leaderlease.bootstrap")


class Probe:
    """Asks one address for its hello, once."""

    def __init__(self) -> None:
        self.answer: asyncio.Future[Hello | Refused] = asyncio.get_running_loop().create_future()

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Handle the answer."""
        if not self.answer.done():
            self.answer.set_result(hello)
        connection.close("answered")

    def on_message(self, connection: Connection, message: Any) -> None:
        """Nothing else is expected."""

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Handle a connection that closed before the answer."""
        if not self.answer.done():
            self.answer.set_exception(ConnectionError(reason))


class Greeter:
    """Answers the hellos of other blank members while this one is being bootstrapped."""

    def __init__(self, hello: Callable[[], Hello]) -> None:
        self._hello = hello

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Answer only: this node's own probe collects the hello of the peer."""
        connection.push(self._hello())
        connection.close("answered")

    def on_message(self, connection: Connection, message: Any) -> None:
        """Nothing else is expected."""

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Nothing to do."""


async def probe(address: str, hello: Hello, tls: ssl.SSLContext | None) -> Hello:
    """Exchange hellos with the node that listens at ``address``.

    Raises:
        OSError: Nobody answers, or not in time.
        ConfigError: It refuses.
    """
    loop = asyncio.get_running_loop()
    asking = Probe()
    connection = Connection(loop, PEER, asking)
    host, port = parse_address(address, "address")
    async with asyncio.timeout(PROBE_TIMEOUT_S):
        await loop.create_connection(lambda: connection, host, port, **dial_options(tls, host))
        connection.push(hello)
        try:
            answer = await asking.answer
        finally:
            connection.drop("answered")
    if isinstance(answer, Refused):
        raise ConfigError(answer.text)
    return answer


async def ask_nodes(config: NodeConfig, addresses: Iterable[str], tls: ssl.SSLContext | None) -> list[Hello]:
    """Return the hellos of the nodes that answer. It asks as a blank node, so nobody records a start."""
    own = own_hello("peer", member=str(uuid4()), name=config.name, address=config.address)

    async def ask(address: str) -> Hello | None:
        try:
            return await probe(address, own, tls)
        except (OSError, ConfigError) as error:
            logger.debug("%s does not answer: %s", address, error)
            return None

    return [hello for hello in await asyncio.gather(*map(ask, addresses)) if hello is not None]


async def ask_peers(config: NodeConfig, cluster: str, tls: ssl.SSLContext | None) -> list[Hello]:
    """Return the hellos of the nodes in ``--peers`` that belong to a cluster; an empty ``cluster`` accepts any."""
    hellos = await ask_nodes(config, set(dict(config.peers).values()) - {config.address}, tls)
    return [one for one in hellos if one.configuration and cluster.lower() in ("", one.cluster.lower())]


def latest_configuration(hellos: list[Hello]) -> Configuration:
    """Return the configuration of the highest epoch among one or more hellos."""
    return read_encoded(max(hellos, key=lambda hello: hello.epoch).configuration)


async def has_majority(config: NodeConfig, tls: ssl.SSLContext | None) -> bool:
    """Return whether a majority of the latest members answers without this node."""
    hellos = await ask_peers(config, config.cluster, tls)
    if not hellos:
        return False
    latest, asked = latest_configuration(hellos), {*dict(config.peers).values(), config.address}
    hellos += await ask_nodes(config, {one.address for one in latest.members} - asked, tls)
    return latest.quorum().is_met({one.member for one in hellos if one.epoch == latest.epoch})


class Refuser:
    """Tells clients why a blank node that may wait for long cannot serve them."""

    def __init__(self) -> None:
        self.why = ""

    def on_hello(self, connection: Connection, hello: Hello | Refused) -> None:
        """Refuse."""
        connection.refuse("disks_lost", self.why)

    def on_message(self, connection: Connection, message: Any) -> None:
        """Nothing else is expected."""

    def on_closed(self, connection: Connection, reason: str) -> None:
        """Nothing to do."""


async def find_configuration(
    config: NodeConfig,
    storage: Storage,
    hello: Callable[[], Hello],
    tls: ssl.SSLContext | None,
    on_waiting: Callable[[str, bool], Awaitable[None]],
) -> Configuration:
    """Find or create the configuration of a blank member, and make it durable. A configuration without this member is
    only returned.

    Args:
        config: Settings of the node.
        storage: Storage of the blank member.
        hello: Returns this member's own hello.
        tls: TLS context for outgoing connections.
        on_waiting: Called with what is missing, whenever that changes, and whether only a person can help (rule 4).

    Raises:
        ConfigError: The settings are invalid.
        WrongDirectory: A cluster runs, and this disk is not part of it.
        QuorumUnavailable: Not all initial members answered in time.
    """
    own = hello()
    others = {name: address for name, address in config.peers if name != config.name}
    reasons: dict[str, str] = dict.fromkeys(others, "not asked yet")
    told, has_run, complete_s = "", False, 0.0
    now_s = asyncio.get_running_loop().time
    try:
        async with asyncio.timeout(config.bootstrap_timeout_s) as limit:
            while True:
                if has_run != is_known(config.known_clusters, config.cluster):
                    has_run = not has_run
                    limit.reschedule(None if has_run else now_s() + config.bootstrap_timeout_s)
                answers = await _ask(config, own, others, reasons, tls)
                current = msgspec.structs.replace(config, bootstrap=config.bootstrap and not has_run)
                found = decide_configuration(current, own, answers)
                if found is not None and config.era and not any(hello.configuration for hello in answers.values()):
                    # Every node has left the previous era. Nobody renews its leases, so they end within this time.
                    complete_s = complete_s or now_s()
                    if now_s() < complete_s + config.longest_grant_s:
                        limit.reschedule(complete_s + config.longest_grant_s + config.bootstrap_timeout_s)
                        told = await _tell(told, _until_over(config), False, on_waiting)
                        await asyncio.sleep(PROBE_PERIOD_S)
                        continue
                if found is not None and (found.epoch > 1 or found.member(own.member) is None):
                    return _to_join(config, found)
                if found is not None:
                    return await store_configuration(storage, found)
                if not others and not has_run:
                    raise QuorumUnavailable(_explain(config, others, reasons))
                waiting = _lost_disks(config, others, reasons) if has_run else _waiting_for(config, others, reasons)
                told = await _tell(told, waiting, has_run, on_waiting)
                await asyncio.sleep(PROBE_PERIOD_S)
    except TimeoutError:
        raise QuorumUnavailable(_explain(config, others, reasons)) from None


async def _tell(told: str, waiting: str, is_lost: bool, on_waiting: Callable[[str, bool], Awaitable[None]]) -> str:
    """Report what the start waits for if that has changed, and return it."""
    if waiting != told:
        logger.log(logging.ERROR if is_lost else logging.INFO, "waiting: %s", waiting)
        await on_waiting(waiting, is_lost)
    return waiting


def _until_over(config: NodeConfig) -> str:
    longest = format_duration(round(config.longest_grant_s * 1_000))
    return f"era {config.era} begins after {longest}, when every lease of the previous era has ended"


def _to_join(config: NodeConfig, found: Configuration) -> Configuration:
    """Return the configuration of a cluster that runs without this disk, if the node may wait to become a member."""
    if not config.join:
        raise WrongDirectory(
            f"{config.data}: this disk is blank, but the cluster already runs without it (epoch {found.epoch}). "
            "A node with a new disk is a new member: start it with --join, and replace the old member"
        )
    return found


async def _ask(
    config: NodeConfig, own: Hello, others: dict[str, str], reasons: dict[str, str], tls: ssl.SSLContext | None
) -> dict[str, Hello]:
    """Return the hellos of the nodes that answer, and put the state of each other one into ``reasons``."""
    answers: dict[str, Hello] = {}
    for name, address in others.items():
        try:
            answers[name] = await probe(address, own, tls)
            reasons[name] = disagreement(config, answers[name]) or BLANK
        except (OSError, ssl.SSLError, TimeoutError) as error:
            reasons[name] = reason_of(error)
    return answers


def decide_configuration(config: NodeConfig, own: Hello, answers: dict[str, Hello]) -> Configuration | None:
    """Return the configuration that follows from the hellos of the initial members; None if some are missing. Pure.

    Raises:
        ConfigError: Another cluster answers.
    """
    found: list[Configuration] = []
    for name, hello in answers.items():
        if config.cluster and hello.cluster and hello.cluster.lower() != config.cluster.lower():
            raise ConfigError(
                f"{name} belongs to cluster {hello.cluster}, but --cluster of this node is {config.cluster}"
            )
        if hello.configuration:
            found.append(read_encoded(hello.configuration))
    if found:
        return max(found, key=lambda configuration: configuration.epoch)
    if not config.bootstrap or len(answers) != len(config.peers) - 1:
        return None
    if any(disagreement(config, hello) for hello in answers.values()):
        return None
    members = {hello.member: (hello.name, hello.address) for hello in (own, *answers.values())}
    if len(members) != len(config.peers):
        raise ConfigError(
            "--peers: two members have the same UUID: --peers names one address twice, or one disk is a copy"
        )
    return first_configuration(str(UUID(config.cluster)), members, config.era)


def disagreement(config: NodeConfig, hello: Hello) -> str:
    """Return how the settings of a blank member differ from ours; empty if they are the same or unknown."""
    if hello.initial and set(hello.initial) != set(dict(config.peers)):
        return f"its --peers differ: {', '.join(hello.initial)}"
    if hello.initial_cluster and hello.initial_cluster.lower() != config.cluster.lower():
        return "its --cluster or --era differs"
    if config.era and not hello.initial_cluster and not hello.configuration:
        return f"it runs {hello.software or 'a version'}, which does not know --era"
    return ""


async def store_configuration(storage: Storage, configuration: Configuration) -> Configuration:
    """Make the configuration durable: as the member register, and as the node's startup configuration."""
    loop = asyncio.get_running_loop()
    durable = loop.create_future()
    ballot, value = configuration_value(configuration)
    storage.append(Record(MEMBER_KEY, ballot, ballot, value), lambda: None)
    storage.configure(configuration, lambda: durable.set_result(None))
    await durable
    names = ", ".join(member.name for member in configuration.members)
    logger.info("cluster %s: epoch %d with %s", configuration.cluster, configuration.epoch, names)
    return configuration


def _waiting_for(config: NodeConfig, others: dict[str, str], reasons: dict[str, str]) -> str:
    missing = [f"{name} ({others[name]}): {reason}" for name, reason in reasons.items() if reason != BLANK]
    if missing:
        need = (
            "all initial members must be reachable and blank"
            if config.bootstrap
            else "a running member must be reachable"
        )
        return f"{need}; missing: {'; '.join(missing)}"
    blank = f"{config.data} and all other members are blank" if others else f"{config.data} is blank"
    return f"{blank}, so there is no cluster to join; to start a new one, give --bootstrap to every member"


def _lost_disks(config: NodeConfig, others: dict[str, str], reasons: dict[str, str]) -> str:
    blank = [name for name, _ in config.peers if reasons.get(name, BLANK) == BLANK]
    unknown = [f"; {name} ({others[name]}): {reason}" for name, reason in reasons.items() if reason != BLANK]
    return (
        f"{DISKS_LOST}: cluster {config.cluster} has run before, and {', '.join(blank)} of its {len(config.peers)} "
        f"members have a blank disk now{''.join(unknown)}. The nodes do not start it again, because terms "
        "would start at 1 again: see `leaderlease help disks`"
    )


def _explain(config: NodeConfig, others: dict[str, str], reasons: dict[str, str]) -> str:
    waited = f"no quorum after {config.bootstrap_timeout_s:g} s: " if others else ""
    return f"{waited}{_waiting_for(config, others, reasons)}"
