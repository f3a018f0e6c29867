"""The network: a switch, with one cable to each node and one to this machine.

The switch has a namespace of its own. So this machine forwards nothing, and its settings and its firewall stay as they
are: Docker's policy of dropping forwarded packets does not reach the cluster. The machine gets one link, whose address
and routes disappear with that link.
"""

import json
import socket
from ipaddress import ip_network
from pathlib import Path

from cluster import ledger
from cluster.layout import CONTROL_ADDRESS, HOST_NETWORK, POD_NETWORK, Cluster, Node
from cluster.shell import ClusterError, run


def require_free_addresses() -> None:
    """Refuse a machine that already uses addresses of the nodes or the pods."""
    for route in json.loads(run("ip", "-json", "-4", "route", "show", "table", "all") or "[]"):
        for ours in (HOST_NETWORK, POD_NETWORK):
            if route["dst"] != "default" and ip_network(route["dst"]).overlaps(ip_network(ours)):
                raise ClusterError(
                    f"the addresses {ours} are taken: this machine has a route to {route['dst']} "
                    f"(link {route.get('dev', 'unknown')}). Is another cluster up?"
                )


def require_free_port(address: str, port: int, kind: socket.SocketKind = socket.SOCK_STREAM) -> None:
    """Refuse a port that another program uses."""
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind == socket.SOCK_STREAM:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address, port))
        except OSError as error:
            raise ClusterError(f"the port {address}:{port} is taken: {error.strerror}") from None


def create(cluster: Cluster) -> None:
    """Create the switch, the namespaces of the nodes, and all cables and routes."""
    _load_bridge_filter()
    _add_namespace(cluster, cluster.switch)
    _ip(cluster.switch, "link add switch up type bridge")
    ledger.claim(cluster.folder, "link", cluster.name)
    run("ip", "link", "add", cluster.name, "up", "type", "veth", "peer", "name", "host", "netns", cluster.switch)
    run("ip", "address", "add", f"{CONTROL_ADDRESS}/24", "dev", cluster.name)
    _ip(cluster.switch, "link set host master switch up")
    for node in cluster.nodes:
        _connect(cluster, node)
        run("ip", "route", "add", node.pod_network, "via", node.address)


def set_cable(cluster: Cluster, node: Node, *, is_plugged: bool) -> None:
    """Connect a node to the switch, or cut it off."""
    _ip(cluster.switch, f"link set {node.name} {'up' if is_plugged else 'down'}")


def _load_bridge_filter() -> None:
    """Let iptables see packets between the pods of one node. Without that, a Service's answers get lost."""
    if not Path("/proc/sys/net/bridge").exists():
        try:
            run("modprobe", "br_netfilter")
        except ClusterError as error:
            raise ClusterError(f"Services need the kernel module br_netfilter, but {error}") from None


def _ip(namespace: str, *commands: str) -> None:
    run("ip", "-netns", namespace, "-batch", "-", stdin="".join(f"{command}\n" for command in commands))


def _add_namespace(cluster: Cluster, name: str) -> None:
    ledger.claim(cluster.folder, "namespace", name)
    run("ip", "netns", "add", name)


def _connect(cluster: Cluster, node: Node) -> None:
    _add_namespace(cluster, node.unit)
    _ip(
        cluster.switch,
        f"link add {node.name} type veth peer name eth0 netns {node.unit}",
        f"link set {node.name} master switch up",
    )
    _ip(
        node.unit,
        "link set lo up",
        f"address add {node.address}/24 dev eth0",
        "link set eth0 up",
        f"route add default via {CONTROL_ADDRESS}",
        # A bridge without an address of its own takes that of a pod. The others lose their gateway when that pod goes.
        f"link add cni0 address 02:00:00:00:01:{node.number:02x} up type bridge",
        f"address add {node.pod_gateway}/24 dev cni0",
        *(f"route add {other.pod_network} via {other.address}" for other in cluster.nodes if other != node),
    )
    for setting in ("ipv4/ip_forward", "bridge/bridge-nf-call-iptables"):
        run("ip", "netns", "exec", node.unit, "tee", f"/proc/sys/net/{setting}", stdin="1")
