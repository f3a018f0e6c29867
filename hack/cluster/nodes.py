"""The nodes: creating them, switching them on and off, and giving them images."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from cluster import cgroups, daemons, images, ledger, node_config, programs
from cluster.api import Api
from cluster.layout import POD_NETWORK, Cluster, Node
from cluster.shell import INSTALL_TIMEOUT_S, run, succeeds, until

PROXY_MIN_SYNC_PERIOD_MS: Final = 100
"""The least time between two updates of a node's rules for Services. The default of kube-proxy is 1 s."""
READY_TIMEOUT_S: Final = 120.0
MOUNT_NODE: Final = Path(__file__).with_name("mount-node")
MOUNT_POINTS: Final = ("/var/lib/kubelet", "/var/lib/cni")
"""``MOUNT_NODE`` needs these folders. It writes nothing into them."""
CPU_WEIGHTS: Final = {"equal": 1, "nodes-first": 8}
"""The weight of a node with all its pods. The tests have 1, and so has each program of the control plane."""


def create(cluster: Cluster) -> None:
    """Create and start all nodes, and wait until they are ready."""
    for point in MOUNT_POINTS:
        if not Path(point).exists():
            ledger.claim(cluster.folder, "mount point", point)
            Path(point).mkdir()
    for node in cluster.nodes:
        node.home.mkdir()
        ledger.claim(cluster.folder, "cgroup", node.unit)
        start(cluster, node)
    load(cluster, images.pause_archive())
    api = Api(cluster.pki)
    for node in cluster.nodes:
        _wait_ready(cluster, api, node)


def start(cluster: Cluster, node: Node) -> None:
    """Switch a node on, unless it is on."""
    if cgroups.processes(node.unit):
        return
    for group in cgroups.everywhere(node.unit):
        cgroups.create(group)
    groups = cgroups.everywhere(f"{node.unit}/daemons")
    folder = programs.kubernetes(cluster.version)
    log = cluster.log(f"containerd-{node.number}")
    first = daemons.start(
        [
            *("nsenter", f"--net=/run/netns/{node.unit}", "unshare", "--mount", MOUNT_NODE, node.home),
            *daemons.restarting(programs.unpacked() / "containerd", "--config", node_config.write_containerd(node)),
        ],
        groups=groups,
        log=log,
        path=[programs.unpacked()],
    )
    until(f"containerd of {node.name} answers", lambda: succeeds(*_ctr(node), "version"), READY_TIMEOUT_S, log)
    kubelet = daemons.restarting(
        folder / "kubelet",
        f"--config={node_config.write_kubelet(cluster, node)}",
        f"--kubeconfig={cluster.kubeconfig(node.name)}",
        f"--hostname-override={node.name}",
        f"--node-ip={node.address}",
        # The garbage collector counts a container that has not started yet. With a limit of 1, it may then remove the
        # container before it, whose log the scenarios read.
        "--maximum-dead-containers-per-container=2",
    )
    proxy = daemons.restarting(
        folder / "kube-proxy",
        f"--kubeconfig={cluster.kubeconfig('proxy')}",
        f"--hostname-override={node.name}",
        f"--cluster-cidr={POD_NETWORK}",
        "--proxy-mode=iptables",
        "--conntrack-max-per-core=0",  # the limit belongs to the whole machine
        f"--iptables-min-sync-period={PROXY_MIN_SYNC_PERIOD_MS}ms",
    )
    for name, command in (("kubelet", kubelet), ("proxy", proxy)):
        inside = ["nsenter", f"--target={first}", "--net", "--mount", *command]
        daemons.start(inside, groups=groups, log=cluster.log(f"{name}-{node.number}"))


def kill(node: Node) -> None:
    """Cut the power of a node: its daemons and its containers get SIGKILL."""
    cgroups.kill(node.unit)


def share_cpu(cluster: Cluster, policy: str) -> None:
    """Give every node the weight that ``CPU_WEIGHTS`` has for a policy."""
    for node in cluster.nodes:
        cgroups.set_cpu_weight(node.unit, CPU_WEIGHTS[policy])


def load(cluster: Cluster, archive: Path) -> None:
    """Import a file of images into every node."""

    def load_one(node: Node) -> None:
        run(*_ctr(node), "images", "import", archive, timeout_s=INSTALL_TIMEOUT_S)

    with ThreadPoolExecutor() as pool:
        list(pool.map(load_one, cluster.nodes))


def _ctr(node: Node) -> tuple[str, ...]:
    return (f"{programs.unpacked()}/ctr", f"--address={node_config.socket_of(node)}", "--namespace=k8s.io")


def _wait_ready(cluster: Cluster, api: Api, node: Node) -> None:
    def takes_pods() -> bool:
        found = api.find(f"/api/v1/nodes/{node.name}")
        if found is None or found["spec"].get("taints"):
            return False
        return any(one["type"] == "Ready" and one["status"] == "True" for one in found["status"]["conditions"])

    until(f"{node.name} is ready", takes_pods, READY_TIMEOUT_S, cluster.log(f"kubelet-{node.number}"))
