"""Node settings and their validation."""

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from leaderlease.base.parsing.hosts import is_loopback, parse_address, parse_listen, refuse_address
from leaderlease.base.parsing.names import LABEL_FORM, UUID_HINT, is_label, parse_uuid
from leaderlease.base.parsing.times import parse_seconds, parse_timeout
from leaderlease.base.parsing.values import refuse, split_list
from leaderlease.conventions.sets import AutoSets
from leaderlease.errors import ConfigError
from leaderlease.node.storage.ownership import PROOF_MAX_S, PROOF_MIN_S, PROOF_S
from leaderlease.paxos.membership import ERA_MAX, MEMBERS_MAX

PORT_CLIENT: Final = 7400
PORT_PEER: Final = 7401
PORT_HTTP: Final = 7402
BOOTSTRAP_TIMEOUT_S: Final = 60.0
LISTEN_S: Final = 2.5
"""How long a founding member listens for an existing cluster before it bootstraps a new one.

This is longer than the interval at which running members try to reconnect to an unreachable member.
"""
REPLACE_AFTER_S: Final = 60.0
REPLACE_AFTER_MIN_S: Final = 1.0
REPLACE_AFTER_MAX_S: Final = 7 * 86_400.0
LONGEST_GRANT_S: Final = 3_600.0
LONGEST_GRANT_MAX_S: Final = 2 * 3_600.0
"""The maximum lease duration plus the maximum lock delay."""
AUTH_MODES: Final = ("open", "tokens")


class NodeConfig(msgspec.Struct, frozen=True, kw_only=True):
    """A node's validated settings.

    Attributes:
        name: This node's name, which must appear in ``peers``.
        data: The data directory.
        peers: The name and peer address (host:port) of every initial member, including this node.
        cluster: The cluster UUID, which is the same in all eras. Required with ``bootstrap``, and otherwise checked
            against the UUID on disk.
        bootstrap: Create a new cluster if all initial members are reachable and have empty disks.
        known_clusters: A file that lists the UUIDs of clusters that have already run and must not be bootstrapped
            again.
        is_known_clusters_default: Whether the node has chosen that file itself. If it is None, it has found no place.
        is_in_pod: Whether the node runs in Kubernetes, where that file can be a mounted ConfigMap.
        bootstrap_timeout_s: Seconds to wait for the other members.
        listen_s: Seconds to listen for members of an existing cluster before bootstrapping.
        await_permit: Bootstrap a cluster only after the operator has given permission.
        join: If the disk is empty, wait to be added to the running cluster.
        replace_damaged: If the data on disk is corrupt, move it aside and join as an empty node.
        auto_replace: Automatically replace a lost member with a node that has the same name and an empty disk.
        replace_after_s: Seconds without contact after which a member is considered lost.
        era: The era (cluster generation) to bootstrap after losing a majority of the disks. If 0, the era is taken from
            the disk or the running cluster.
        longest_grant_s: Seconds to wait before starting a new era, so that all leases from the previous era expire.
        locks_ended: Confirms that all holders of permanent locks from the previous era have stopped.
        disk_timeout_s: Seconds without a successful write after which the node exits.
        listen_client: The host:port for client connections. If the port is 0, a free port is chosen.
        listen_peer: The host:port for peer connections.
        listen_http: The host:port for HTTP. If empty, HTTP is disabled.
        metrics_show_keys: Give each scheduled job its own series even where HTTP does not show leases.
        auto_declare: Allow clients to acquire undeclared leases.
        auto_sets: The sets of keys to declare when they are first used. Only ``LocalQuorum`` sets this.
        tls_cert: A PEM certificate file, which requires ``tls_key`` and ``tls_ca``. With TLS, members verify each other
            and clients verify the node.
        tls_client_auth: Require clients to present a certificate signed by the same CA.
        auth: ``open`` or ``tokens``. With ``tokens``, clients must present a CA-signed certificate or a ServiceAccount
            token. None if neither was chosen, which acts like ``open``, but only where no other host gains access.
        viewer_account: The ServiceAccount, as ``namespace/name``, whose tokens without a pod may read everything
            except nonces. Empty for none.
        administrator_account: The ServiceAccount whose tokens without a pod may do everything. Empty for none.
    """

    name: str
    data: Path
    peers: tuple[tuple[str, str], ...]
    cluster: str = ""
    bootstrap: bool = False
    known_clusters: Path | None = None
    is_known_clusters_default: bool = False
    is_in_pod: bool = False
    bootstrap_timeout_s: float = BOOTSTRAP_TIMEOUT_S
    listen_s: float = LISTEN_S
    await_permit: bool = False
    join: bool = False
    replace_damaged: bool = False
    auto_replace: bool = False
    replace_after_s: float = REPLACE_AFTER_S
    era: int = 0
    longest_grant_s: float = LONGEST_GRANT_S
    locks_ended: bool = False
    disk_timeout_s: float = PROOF_S
    listen_client: str = f"127.0.0.1:{PORT_CLIENT}"
    listen_peer: str = f"127.0.0.1:{PORT_PEER}"
    listen_http: str = f"127.0.0.1:{PORT_HTTP}"
    metrics_show_keys: bool = False
    auto_declare: bool = False
    auto_sets: AutoSets = AutoSets.NONE
    tls_cert: Path | None = None
    tls_key: Path | None = None
    tls_ca: Path | None = None
    tls_client_auth: bool = False
    auth: str | None = None
    viewer_account: str = ""
    administrator_account: str = ""

    @property
    def address(self) -> str:
        """The address at which peers reach this node."""
        return dict(self.peers)[self.name]

    @property
    def has_tls(self) -> bool:
        """Return whether connections are encrypted."""
        return self.tls_cert is not None

    @property
    def auth_mode(self) -> str:
        """The one of ``AUTH_MODES`` that applies to a client that has passed the TLS handshake."""
        return self.auth or "open"

    @property
    def has_own_known_clusters(self) -> bool:
        """Whether the administrator has chosen the file ``known_clusters``."""
        return self.known_clusters is not None and not self.is_known_clusters_default

    @property
    def http_shows_leases(self) -> bool:
        """Whether the HTTP port, which authenticates nobody, may show keys and holders.

        The caller's address proves nothing, because a service mesh or a forwarded port connects from loopback.
        """
        return (self.auth == "open" and not self.tls_client_auth) or listens_on_loopback(self.listen_http)

    @property
    def is_local(self) -> bool:
        """Whether the node belongs to ``dev``, ``demo``, ``bench`` or a test.

        Only those do not listen for an earlier quorum, because they get a new cluster UUID with new disks.
        """
        return self.listen_s == 0


def parse_peers(text: str) -> tuple[tuple[str, str], ...]:
    """Parse a list of ``name=host:port`` entries. In a comma-separated list, names may contain spaces and semicolons.

    Raises:
        ConfigError: The list is invalid.
    """
    try:
        return _peers(split_list(text))
    except ConfigError as error:
        refusal = error
    with suppress(ConfigError):
        return _peers([part.strip() for part in text.split(",") if part.strip()])
    if "@" in text or "?" in text:
        # The original error quotes one list item, which could be part of a password.
        refuse_address("--peers", text, "a list of name=host:port, without credentials or a query")
    raise refusal


def _peers(parts: list[str]) -> tuple[tuple[str, str], ...]:
    peers = []
    for part in parts:
        name, equals, address = part.partition("=")
        if not equals or not name or "\n" in name:
            refuse("--peers", part, "name=host:port")
        parse_address(address, f"--peers {name}")
        peers.append((name, address))
    if not 1 <= len(peers) <= MEMBERS_MAX or len(dict(peers)) != len(peers):
        raise ConfigError(f"--peers: must list 1 to {MEMBERS_MAX} distinct nodes, including this node")
    return tuple(peers)


def check_config(config: NodeConfig) -> list[str]:
    """Validate the node settings without accessing the disk or the network.

    Returns: Warnings for the log.

    Raises:
        ConfigError: A setting is invalid.
    """
    if config.name not in dict(config.peers):
        names = ", ".join(name for name, _ in config.peers)
        refuse("--name", config.name, f"one of the names in --peers ({names})")
    if config.cluster:
        parse_uuid(config.cluster, "--cluster")
    parse_timeout(config.bootstrap_timeout_s, "--bootstrap-timeout")
    if config.bootstrap and not config.cluster:
        raise ConfigError(f"--bootstrap requires --cluster, which must be the same UUID on all members; {UUID_HINT}")
    if not 0 <= config.era <= ERA_MAX:
        refuse("--era", config.era, f"from 0 to {ERA_MAX}")
    if config.era and not config.cluster:
        raise ConfigError("--era requires --cluster, which must be the UUID of the existing cluster")
    parse_seconds(config.longest_grant_s, "--longest-grant", 0.0, LONGEST_GRANT_MAX_S)
    parse_seconds(config.disk_timeout_s, "--disk-timeout", PROOF_MIN_S, PROOF_MAX_S)
    for field in ("listen_client", "listen_peer", "listen_http"):
        if getattr(config, field):
            parse_listen(getattr(config, field), f"--{field.replace('_', '-')}")
    given = [path for path in (config.tls_cert, config.tls_key, config.tls_ca) if path is not None]
    if given and len(given) != 3:
        raise ConfigError("--tls-cert, --tls-key and --tls-ca must be set together")
    if config.tls_client_auth and not config.has_tls:
        raise ConfigError("--tls-client-auth requires TLS; set --tls-cert, --tls-key and --tls-ca")
    if config.replace_damaged and not config.join:
        raise ConfigError(
            "--replace-damaged requires --join, because the node must rejoin the quorum with an empty disk"
        )
    parse_seconds(config.replace_after_s, "--replace-after", REPLACE_AFTER_MIN_S, REPLACE_AFTER_MAX_S)
    if config.auto_replace and not config.has_tls and not all(map(is_loopback, dict(config.peers).values())):
        raise ConfigError(
            "--auto-replace requires TLS, because otherwise any host could claim the name of a lost member and take "
            "over its vote; set --tls-cert, --tls-key and --tls-ca"
        )
    if config.auth_mode not in AUTH_MODES:
        refuse("--auth", config.auth, f"one of {', '.join(AUTH_MODES)}")
    if config.auth == "tokens" and not config.has_tls:
        raise ConfigError(
            "--auth tokens requires TLS, because tokens must not be sent in cleartext; set --tls-cert, --tls-key and "
            "--tls-ca"
        )
    _check_accounts(config)
    _check_access(config)
    return [*_shared_addresses(config.peers), *size_warnings(len(config.peers))]


def listens_on_loopback(address: str) -> bool:
    """Return whether only this machine can reach a listen address. No name but ``localhost`` is known to be so."""
    return is_loopback(address.strip().lower())


def _check_access(config: NodeConfig) -> None:
    """Refuse to let other hosts control the node, unless ``--auth open`` asks for it."""
    if config.auth is not None or config.tls_client_auth:
        return
    ports = {"--listen-client": config.listen_client}
    protection = "--tls-client-auth"
    if not config.has_tls:
        # With TLS, the peer port always requires a certificate.
        ports["--listen-peer"] = config.listen_peer
        protection = "--tls-cert, --tls-key, --tls-ca and --tls-client-auth"
    for flag, address in ports.items():
        if address and not listens_on_loopback(address):
            raise ConfigError(
                f"{flag}: {address!r} is not a loopback address, so every host that reaches it could control all "
                f"leases; set {protection} (see `leaderlease help hosts`), or --auth open if you trust all these hosts"
            )


def _check_accounts(config: NodeConfig) -> None:
    accounts = {"--viewer-account": config.viewer_account, "--administrator-account": config.administrator_account}
    for flag, account in accounts.items():
        if not account:
            continue
        namespace, _, name = account.partition("/")
        if not is_label(namespace) or not all(map(is_label, name.split("."))):
            refuse(flag, account, f"namespace/name of a ServiceAccount, where each part has {LABEL_FORM}")
        if config.auth != "tokens":
            raise ConfigError(f"{flag} requires --auth tokens, because otherwise every client is an administrator")
    if config.viewer_account and config.viewer_account == config.administrator_account:
        refuse("--viewer-account", config.viewer_account, "different from --administrator-account")


def _shared_addresses(peers: tuple[tuple[str, str], ...]) -> list[str]:
    """Return a warning for each address that several peers share. Addresses with port 0 are ignored."""
    names: dict[str, list[str]] = {}
    for name, address in peers:
        if not address.endswith(":0"):
            names.setdefault(address, []).append(name)
    return [
        f"--peers: {' and '.join(sharing)} have the same address, {address}: give each node its own"
        for address, sharing in names.items()
        if len(sharing) > 1
    ]


def size_warnings(size: int) -> list[str]:
    """Return a fault tolerance warning if the quorum has a single node or an even number of nodes."""
    if size == 1:
        return ["a quorum of 1 node tolerates no failures: while it is down, no lease is granted or renewed"]
    if size % 2 == 0:
        lose = (size - 1) // 2
        word = "no failures" if lose == 0 else f"{lose} failed node{'s' if lose > 1 else ''}"
        return [f"a quorum of {size} nodes tolerates {word}, no more than a quorum of {size - 1}: use an odd number"]
    return []
