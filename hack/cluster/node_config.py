"""The configuration files of a node."""

from pathlib import Path

from cluster import images, programs
from cluster.layout import CONTROL_ADDRESS, Cluster, Node, write_json


def socket_of(node: Node) -> Path:
    """Return where the node's containerd listens."""
    return node.home / "containerd.sock"


def write_containerd(node: Node) -> Path:
    """Write the configuration of containerd and of the pods' network, and return the path of the first."""
    addresses = {
        "type": "host-local",
        "ranges": [[{"subnet": node.pod_network, "gateway": node.pod_gateway}]],
        "routes": [{"dst": "0.0.0.0/0"}],
    }
    bridge = {"type": "bridge", "bridge": "cni0", "isGateway": True, "hairpinMode": True, "ipam": addresses}
    (node.home / "cni").mkdir(exist_ok=True)
    write_json(node.home / "cni" / "pods.conflist", {"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]})
    path = node.home / "containerd.toml"
    path.write_text(f"""version = 2
root = "{node.home}/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
[grpc]
  address = "{socket_of(node)}"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{images.PAUSE}"
  restrict_oom_score_adj = true
  disable_apparmor = true # its profile would belong to the whole machine, and outlive the cluster
[plugins."io.containerd.grpc.v1.cri".cni]
  bin_dir = "{programs.pod_programs()}/lib/cni"
  conf_dir = "{node.home}/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
  BinaryName = "{programs.pod_programs()}/bin/runc"
""")
    return path


def write_kubelet(cluster: Cluster, node: Node) -> Path:
    """Write the configuration of the kubelet, and return its path."""
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": f"/{node.unit}",
        "containerRuntimeEndpoint": f"unix://{socket_of(node)}",
        "clusterDNS": [CONTROL_ADDRESS],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "authentication": {"x509": {"clientCAFile": f"{cluster.pki}/ca.crt"}},
        "tlsCertFile": f"{cluster.pki}/{node.name}.crt",
        "tlsPrivateKeyFile": f"{cluster.pki}/{node.name}.key",
        "volumePluginDir": f"{node.home}/volume-plugins",
        "failSwapOn": False,
        # The disk is shared with the rest of the machine, and a removed image cannot be pulled again.
        "evictionHard": {"memory.available": "100Mi", "nodefs.available": "1%", "imagefs.available": "1%"},
        "imageGCHighThresholdPercent": 100,
        "imageGCLowThresholdPercent": 99,
    }
    return write_json(node.home / "kubelet.json", config)
