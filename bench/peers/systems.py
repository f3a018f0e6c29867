"""The servers of each system, on loopback and with fsync on."""

import contextlib
import json
import socket
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar, Final

from leaderlease.load.scenarios import GENERATOR
from leaderlease.local.quorum import LocalQuorum
from leaderlease.version import __version__
from support.apiserver import ApiServer
from support.program import Program, free_ports
from support.waiting import until

BUILT: Final = Path(__file__).parents[2] / "build" / "peers"
ANSWER_TIMEOUT_S: Final = 5.0
MEMBERS: Final = 3


class System:
    """Servers that keep their data in ``home``, and run until ``stack`` closes."""

    name: ClassVar[str]
    endpoints: Sequence[str]
    version: str

    def __init__(self, home: Path, stack: contextlib.ExitStack) -> None:
        self.generator: Sequence[str] = (str(BUILT / "load"), self.name)
        self._home = home
        self._stack = stack
        self._servers: list[Program] = []

    def start(self) -> None:
        """Start all servers, and wait until they serve."""
        raise NotImplementedError

    def kill_one(self) -> None:
        """Kill the server whose loss costs the most: the leader, if there is one."""
        self._servers[self._wait(self._leaders)[0]].kill()

    def peak_mib(self) -> float:
        """Return the most memory that any one server has used so far."""
        lines = (line for pid in self._pids() for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        return max(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) / 1024

    def _pids(self) -> list[int]:
        return [server.process.pid for server in self._servers if server.process]

    def _leaders(self) -> list[int]:
        raise NotImplementedError

    def _launch(self, *command: str) -> None:
        server = Program(self.name, self._home / f"{len(self._servers)}.log")
        self._servers.append(server)
        self._stack.callback(server.kill)
        server.launch(command, cwd=self._home)

    def _wait(self, ask: Callable[[], Any]) -> Any:
        def answer() -> Any:
            for server in self._servers:
                if not server.is_running:
                    raise SystemExit(f"a server of {self.name} has exited:\n{server.tail()}")
            try:
                return ask()
            except OSError:  # It does not listen yet.
                return None

        return until(f"{self.name} serves", answer, poll_s=0.1)


class LeaderLease(System):
    name = "LeaderLease"

    def start(self) -> None:
        self._quorum = self._stack.enter_context(LocalQuorum(self._home, MEMBERS))
        self.endpoints = self._quorum.endpoints
        self.generator = GENERATOR
        self.version = __version__

    def kill_one(self) -> None:
        self._quorum.kill(self._quorum.nodes[0])

    def _pids(self) -> list[int]:
        return [node.process.pid for node in self._quorum.nodes if node.process]


class Etcd(System):
    name = "etcd"

    def start(self) -> None:
        urls = [f"http://127.0.0.1:{port}" for port in free_ports(2 * MEMBERS)]
        self.endpoints = self._urls = urls[:MEMBERS]
        cluster = ",".join(f"m{i}={url}" for i, url in enumerate(urls[MEMBERS:]))
        for i, (client, peer) in enumerate(zip(self._urls, urls[MEMBERS:], strict=True)):
            self._launch(
                *(str(BUILT / "etcd"), f"--name=m{i}", "--log-level=error", f"--initial-cluster={cluster}"),
                f"--listen-client-urls={client}",
                f"--advertise-client-urls={client}",
                f"--listen-peer-urls={peer}",
                f"--initial-advertise-peer-urls={peer}",
            )
        self._wait(self._leaders)
        self.version = self._status(urls[0])["version"]

    def _leaders(self) -> list[int]:
        states = map(self._status, self._urls)
        return [i for i, state in enumerate(states) if state.get("leader") == state["header"]["member_id"]]

    def _status(self, url: str) -> Any:
        with urllib.request.urlopen(f"{url}/v3/maintenance/status", b"{}", ANSWER_TIMEOUT_S) as answer:
            return json.load(answer)


class Kubernetes(Etcd):
    """One API server in front of etcd."""

    name = "client-go"

    def start(self) -> None:
        super().start()
        server = ApiServer(self._home)
        self._stack.callback(server.stop)
        server.start_api(etcd=self._urls, is_audited=False)
        self._servers += server.processes.values()
        self.endpoints = [str(server.kubeconfig)]
        self.version = server.request("GET", "/version")["gitVersion"].removeprefix("v")


class ZooKeeper(System):
    name = "ZooKeeper"
    SETTINGS: Final = (
        *("tickTime=200", "initLimit=100", "syncLimit=50", "maxSessionTimeout=60000", "maxClientCnxns=0"),
        *("admin.enableServer=false", "clientPortAddress=127.0.0.1"),
    )
    """With the usual tick of 2 s, no session could be shorter than 4 s."""

    def start(self) -> None:
        self._ports = ports = free_ports(3 * MEMBERS)
        members = [f"server.{i + 1}=127.0.0.1:{ports.pop()}:{ports.pop()}" for i in range(MEMBERS)]
        self.endpoints = [f"127.0.0.1:{port}" for port in ports]
        for number, port in enumerate(ports, 1):
            data = self._home / str(number)
            data.mkdir()
            (data / "myid").write_text(str(number))
            settings = data / "zoo.cfg"
            settings.write_text("\n".join([*self.SETTINGS, *members, f"dataDir={data}", f"clientPort={port}"]))
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            self._launch(
                "java", "-Xmx1g", "-XX:-UsePerfData", "-cp", "/usr/share/java/zookeeper.jar", main, str(settings)
            )
        self._wait(lambda: all("Mode" in _ask(port, "srvr") for port in ports))
        self.version = _ask(ports[0], "srvr")["Zookeeper version"].partition("-")[0]

    def _leaders(self) -> list[int]:
        return [i for i, port in enumerate(self._ports) if _ask(port, "srvr").get("Mode") == "leader"]


class Redis(System):
    """One server: what a durable lock costs without a quorum."""

    name = "Redis"

    def start(self) -> None:
        (port,) = free_ports(1)
        self.endpoints = [f"127.0.0.1:{port}"]
        durable = ("--appendonly", "yes", "--appendfsync", "always", "--save", "")
        self._launch("redis-server", "--bind", "127.0.0.1", "--port", str(port), *durable)
        self.version = self._wait(lambda: _ask(port, "INFO server\r\nQUIT\r\n").get("redis_version"))


def _ask(port: int, command: str) -> dict[str, str]:
    """Send a command, and return the ``key: value`` lines of its answer."""
    with socket.create_connection(("127.0.0.1", port), ANSWER_TIMEOUT_S) as link, link.makefile() as lines:
        link.sendall(command.encode())
        return {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}


SYSTEMS: Final[Mapping[str, type[System]]] = {
    system.name: system for system in (LeaderLease, Etcd, ZooKeeper, Kubernetes, Redis)
}
QUORUM_PEERS: Final = (Etcd.name, ZooKeeper.name, Kubernetes.name)
