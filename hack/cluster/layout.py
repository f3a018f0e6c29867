"""The names, addresses and files of a cluster."""

import json
import os
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cluster.shell import ClusterError

FOLDER_VARIABLE: Final = "E2E_CLUSTER_DIR"
DEFAULT_FOLDER: Final = "/tmp/leaderlease-cluster"
"""Not below TMPDIR: the tests change that variable, and the path of a socket must be short."""
NODES_MAX: Final = 9
HOST_NETWORK: Final = "10.99.0.0/24"
POD_NETWORK: Final = "10.244.0.0/16"
SERVICE_NETWORK: Final = "10.96.0.0/16"
CONTROL_ADDRESS: Final = "10.99.0.1"
API_SERVICE_ADDRESS: Final = "10.96.0.1"
API_PORT: Final = 6443
API_URL: Final = f"https://{CONTROL_ADDRESS}:{API_PORT}"


def cluster_folder() -> Path:
    """Return the folder that holds the state and the logs of the cluster."""
    return Path(os.environ.get(FOLDER_VARIABLE) or DEFAULT_FOLDER).resolve()


def write_json(path: Path, content: object) -> Path:
    """Write a file in one step, and return its path."""
    with tempfile.NamedTemporaryFile("w", dir=path.parent, delete=False) as file:
        json.dump(content, file, indent=1)
    return Path(file.name).replace(path)


@dataclass(frozen=True)
class Node:
    """One Kubernetes node.

    Attributes:
        number: From 1.
        unit: The name of its network namespace and of its cgroup.
        home: Its disk.
    """

    number: int
    unit: str
    home: Path

    @property
    def name(self) -> str:
        """Its name in Kubernetes, and the name of its port at the switch."""
        return f"node-{self.number}"

    @property
    def address(self) -> str:
        """Its address in ``HOST_NETWORK``."""
        return f"10.99.0.{10 + self.number}"

    @property
    def pod_network(self) -> str:
        """The addresses of its pods."""
        return f"10.244.{self.number}.0/24"

    @property
    def pod_gateway(self) -> str:
        """Its address among its pods."""
        return f"10.244.{self.number}.1"


@dataclass(frozen=True)
class Cluster:
    """One cluster.

    Attributes:
        name: Random. It begins the name of each link, namespace and cgroup, so that an old record never names
            something that belongs to a later cluster.
        version: A key of ``programs.VERSIONS``.
        size: The number of nodes.
    """

    folder: Path
    name: str
    version: str
    size: int

    @classmethod
    def load(cls, folder: Path) -> Cluster:
        """Return the cluster that ``save`` described."""
        try:
            return cls(folder, **json.loads((folder / "cluster.json").read_text()))
        except FileNotFoundError:
            if folder.exists():
                raise ClusterError(f"the cluster in {folder} is incomplete: run `make cluster-down`") from None
            raise ClusterError("no cluster is up: run `make cluster-up`") from None

    def save(self) -> None:
        """Declare that the cluster is complete."""
        write_json(self.folder / "cluster.json", {"name": self.name, "version": self.version, "size": self.size})

    @property
    def nodes(self) -> list[Node]:
        """All nodes."""
        return [Node(i, f"{self.name}-node-{i}", self.folder / f"node-{i}") for i in range(1, self.size + 1)]

    @property
    def switch(self) -> str:
        """The network namespace of the bridge that connects the nodes and this machine."""
        return f"{self.name}-switch"

    @property
    def control_unit(self) -> str:
        """The cgroup of the control plane."""
        return f"{self.name}-control"

    @property
    def pki(self) -> Path:
        """The folder of keys and certificates."""
        return self.folder / "pki"

    @property
    def audit_log(self) -> Path:
        """Every request to the API server, one JSON object a line."""
        return self.folder / "audit.log"

    def kubeconfig(self, user: str = "admin") -> Path:
        """Return the kubeconfig of a user."""
        return self.folder / f"{user}.kubeconfig"

    def log(self, daemon: str) -> Path:
        """Return the log of a daemon."""
        return self.folder / "log" / f"{daemon}.log"

    def node(self, name: str) -> Node:
        """Return the node of this name."""
        for node in self.nodes:
            if node.name == name:
                return node
        raise ClusterError(f"no node {name!r}; the nodes are {', '.join(node.name for node in self.nodes)}")
