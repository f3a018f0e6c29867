"""The servers of each system, on loopback and with fsync on, with or without TLS."""

import contextlib
import json
import os
import signal
import socket
import ssl
import sys
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar, Final, NamedTuple

import trustme
from cryptography.hazmat.primitives import serialization

from leaderlease.local.quorum import LocalQuorum
from leaderlease.version import __version__
from support.apiserver import ApiServer
from support.certificates import issue_files
from support.program import Program, free_ports
from support.waiting import until

BUILT: Final = Path(__file__).parents[2] / "build" / "peers"
ANSWER_TIMEOUT_S: Final = 5.0
MEMBERS: Final = 3


class Certificate(NamedTuple):
    """The files of the certificate that all servers use. ``both`` has the key and the certificate, for Java."""

    certificate: Path
    key: Path
    ca: Path
    both: Path


def issue(folder: Path) -> Certificate:
    """Create a CA, and a certificate for 127.0.0.1."""
    certificate, key, ca = issue_files(trustme.CA(), folder)
    pkcs8 = serialization.load_pem_private_key(key.read_bytes(), None).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    both = folder / "both.pem"
    both.write_bytes(pkcs8 + certificate.read_bytes())
    return Certificate(certificate=certificate, key=key, ca=ca, both=both)


class System:
    """Servers that keep their data in ``home``, and run until ``stack`` closes.

    With ``tls``, clients verify the servers, and the servers verify each other.
    """

    name: ClassVar[str]
    generator: ClassVar[Sequence[str]]
    version: str
    _endpoints: Sequence[str]

    def __init__(self, home: Path, stack: contextlib.ExitStack, tls: Certificate | None) -> None:
        self.tls = tls
        self._home = home
        self._stack = stack
        self._servers: list[Program] = []

    def start(self) -> None:
        """Start all servers, and wait until they serve."""
        raise NotImplementedError

    def endpoints(self) -> list[str]:
        """Wait until all servers serve, and return their addresses, beginning with the leader's."""
        first = self._leader() % len(self._endpoints)
        return [*self._endpoints[first:], *self._endpoints[:first]]

    def kill_one(self) -> None:
        """Kill the server whose loss costs the most: the leader, if there is one."""
        os.kill(self._pids()[self._leader()], signal.SIGKILL)

    def freeze_one(self) -> Callable[[], None]:
        """Stop that server while its connections stay open, and return the function that resumes it."""
        pid = self._pids()[self._leader()]
        os.kill(pid, signal.SIGSTOP)
        return lambda: os.kill(pid, signal.SIGCONT)

    def memory_mib(self, field: str) -> float:
        """Return the largest value that any server has for a field of /proc/PID/status."""
        lines = (line for pid in self._pids() for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        return max(int(line.split()[1]) for line in lines if line.startswith(f"{field}:")) / 1024

    def cpu_s(self) -> float:
        """Return the CPU time that all servers together have used."""
        fields = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in self._pids())
        return sum(int(one[11]) + int(one[12]) for one in fields) / os.sysconf("SC_CLK_TCK")

    def _pids(self) -> list[int]:
        return [server.process.pid for server in self._servers if server.process]

    def _leader(self) -> int:
        return int(self._wait(self._leaders)[0])

    def _leaders(self) -> list[int]:
        """Return the leader's position, or nothing while a server does not serve. Without a leader, it is 0."""
        return [0]

    def _launch(self, *command: str) -> None:
        server = Program(self.name, self._home / f"{len(self._servers)}.log")
        self._servers.append(server)
        self._stack.callback(server.kill)
        server.launch(command, cwd=self._home)

    def _wait(self, ask: Callable[[], Any]) -> Any:
        def answer() -> Any:
            for server in self._servers:
                if not server.is_running:
                    raise ChildProcessError(f"a server of {self.name} has exited:\n{server.tail()}")
            try:
                return ask()
            except OSError:  # It does not listen yet.
                return None

        return until(f"{self.name} serves", answer, poll_s=0.1)


class LeaderLease(System):
    name = "LeaderLease"
    generator = (sys.executable, "-P", "-m", "peers.sdk")

    def start(self) -> None:
        tls = self.tls
        options = (f"--tls-cert={tls.certificate}", f"--tls-key={tls.key}", f"--tls-ca={tls.ca}") if tls else ()
        self._quorum = self._stack.enter_context(LocalQuorum(self._home, MEMBERS, options=options))
        self._endpoints = self._quorum.endpoints
        self.version = __version__

    def _leaders(self) -> list[int]:
        return [0] if all(node.is_ready() for node in self._quorum.nodes) else []

    def _pids(self) -> list[int]:
        return [node.process.pid for node in self._quorum.nodes if node.process]


class Etcd(System):
    name = "etcd"
    generator = (str(BUILT / "load"), name)

    def start(self) -> None:
        secure = []
        self._trust = None
        if tls := self.tls:
            secure = [
                *(f"--cert-file={tls.certificate}", f"--key-file={tls.key}"),
                *(f"--peer-cert-file={tls.certificate}", f"--peer-key-file={tls.key}"),
                *(f"--peer-trusted-ca-file={tls.ca}", "--peer-client-cert-auth"),
            ]
            self._trust = ssl.create_default_context(cafile=tls.ca)
        urls = [f"{'https' if tls else 'http'}://127.0.0.1:{port}" for port in free_ports(2 * MEMBERS)]
        self._endpoints = self._urls = urls[:MEMBERS]
        cluster = ",".join(f"m{i}={url}" for i, url in enumerate(urls[MEMBERS:]))
        for i, (client, peer) in enumerate(zip(self._urls, urls[MEMBERS:], strict=True)):
            self._launch(
                *(str(BUILT / "etcd"), f"--name=m{i}", "--log-level=error", f"--initial-cluster={cluster}"),
                f"--listen-client-urls={client}",
                f"--advertise-client-urls={client}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
                *secure,
            )
        self._wait(self._leaders)
        self.version = self._status(urls[0])["version"]

    def _leaders(self) -> list[int]:
        states = [self._status(url) for url in self._urls]
        named = {state.get("leader") for state in states}
        return [i for i, state in enumerate(states) if named == {state["header"]["member_id"]}]

    def _status(self, url: str) -> Any:
        url = f"{url}/v3/maintenance/status"
        with urllib.request.urlopen(url, b"{}", ANSWER_TIMEOUT_S, context=self._trust) as answer:
            return json.load(answer)


class Kubernetes(Etcd):
    """One API server in front of etcd."""

    name = "client-go"
    generator = (str(BUILT / "load"), name)

    def start(self) -> None:
        super().start()
        server = ApiServer(self._home)
        self._stack.callback(server.stop)
        # The namespace with delays has no default route from which the server could learn an address.
        server.start_api(etcd=self._urls, is_audited=False, options=["--advertise-address=127.0.0.1"])
        self._servers += server.processes.values()
        self._endpoints = [str(server.kubeconfig)]
        self.version = server.request("GET", "/version")["gitVersion"].removeprefix("v")


class ZooKeeper(System):
    name = "ZooKeeper"
    generator = (str(BUILT / "load"), name)
    SETTINGS: Final = (
        *("tickTime=200", "initLimit=100", "syncLimit=5", "maxSessionTimeout=60000", "maxClientCnxns=0"),
        *("admin.enableServer=false", "clientPortAddress=127.0.0.1"),
    )
    """With the usual tick of 2 s, no session could be shorter than 4 s. A leader may be silent for 1 s."""
    JARS: Final = ("zookeeper", "netty-codec", "netty-resolver", "netty-transport-native-unix-common")
    """Debian's ZooKeeper does not name all that it needs for TLS."""

    def start(self) -> None:
        self._ports = ports = free_ports(3 * MEMBERS)
        members = [f"server.{i + 1}=127.0.0.1:{ports.pop()}:{ports.pop()}" for i in range(MEMBERS)]
        served = free_ports(MEMBERS) if self.tls else ports
        self._endpoints = [f"127.0.0.1:{port}" for port in served]
        for number, (port, secure_port) in enumerate(zip(ports, served, strict=True), 1):
            data = self._home / str(number)
            data.mkdir()
            (data / "myid").write_text(str(number))
            settings = data / "zoo.cfg"
            own = (f"dataDir={data}", f"clientPort={port}", *self._tls_settings(secure_port))
            settings.write_text("\n".join([*self.SETTINGS, *members, *own]))
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            jars = ":".join(f"/usr/share/java/{jar}.jar" for jar in self.JARS)
            self._launch("java", "-Xmx1g", "-XX:-UsePerfData", "-cp", jars, main, str(settings))
        self._wait(self._leaders)
        self.version = _ask(ports[0], "srvr")["Zookeeper version"].partition("-")[0]

    def _leaders(self) -> list[int]:
        modes = [_ask(port, "srvr").get("Mode") for port in self._ports]
        return [i for i, mode in enumerate(modes) if mode == "leader" and modes.count("follower") == MEMBERS - 1]

    def _tls_settings(self, port: int) -> list[str]:
        if self.tls is None:
            return []
        stores = (
            *(f"keyStore.location={self.tls.both}", f"trustStore.location={self.tls.ca}"),
            *("trustStore.type=PEM", "protocol=TLSv1.3", "ciphersuites=TLS_AES_128_GCM_SHA256"),
        )
        return [
            *(f"secureClientPort={port}", "secureClientPortAddress=127.0.0.1", "sslQuorum=true", "ssl.clientAuth=none"),
            "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
            *(f"{side}.{setting}" for side in ("ssl", "ssl.quorum") for setting in stores),
        ]


class Redis(System):
    """One server: what a durable lock costs without a quorum."""

    name = "Redis"
    generator = (str(BUILT / "load"), name)

    def start(self) -> None:
        port, secure_port = free_ports(2)
        self._endpoints = [f"127.0.0.1:{secure_port if self.tls else port}"]
        secure = []
        if tls := self.tls:
            secure = [
                *("--tls-port", str(secure_port), "--tls-auth-clients", "no"),
                *("--tls-cert-file", str(tls.certificate), "--tls-key-file", str(tls.key)),
            ]
        durable = ("--appendonly", "yes", "--appendfsync", "always", "--save", "")
        self._launch("redis-server", "--bind", "127.0.0.1", "--port", str(port), *durable, *secure)
        self.version = self._wait(lambda: _ask(port, "INFO server\r\nQUIT\r\n").get("redis_version"))


def _ask(port: int, command: str) -> dict[str, str]:
    """Send a command, and return the ``key: value`` lines of its answer."""
    with socket.create_connection(("127.0.0.1", port), ANSWER_TIMEOUT_S) as link, link.makefile() as lines:
        link.sendall(command.encode())
        return {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}


SYSTEMS: Final[Mapping[str, type[System]]] = {
    system.name: system for system in (LeaderLease, Etcd, ZooKeeper, Kubernetes, Redis)
}
RIVALS: Final = (Etcd.name, ZooKeeper.name)
"""A ratio divides LeaderLease by the better of these."""
