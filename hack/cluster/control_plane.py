"""etcd, the API server, the controllers, the scheduler, DNS and the provisioner of volumes."""

import socket
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cluster import cgroups, daemons, ledger, network, programs, volumes
from cluster.api import Api
from cluster.layout import API_PORT, CONTROL_ADDRESS, SERVICE_NETWORK, Cluster, write_json
from cluster.shell import ClusterError, until

ETCD_PORT: Final = 12379
ETCD_PEER_PORT: Final = 12380
DNS_PORT: Final = 53
DNS_CACHE_S: Final = 30
"""As kubeadm configures CoreDNS. Answers that a name does not exist are cached, too."""
READY_TIMEOUT_S: Final = 120.0
CPU_WEIGHT: Final = 6
"""One for each program. On cgroup v1 they are in no group of the CPU controller, and autogroups give each as much."""
DRIVER: Final = Path(__file__).with_name("driver")


def start(cluster: Cluster) -> None:
    """Start all of it, and wait until the API server is ready."""
    for port in (ETCD_PORT, ETCD_PEER_PORT):
        network.require_free_port("127.0.0.1", port)
    for port in (API_PORT, DNS_PORT):
        network.require_free_port(CONTROL_ADDRESS, port)
    network.require_free_port(CONTROL_ADDRESS, DNS_PORT, socket.SOCK_DGRAM)
    ledger.claim(cluster.folder, "cgroup", cluster.control_unit)
    cgroups.create(cgroups.tracked(cluster.control_unit))
    if cgroups.IS_V2:
        cgroups.set_cpu_weight(cluster.control_unit, CPU_WEIGHT)
    _start_etcd(cluster)
    start_api_server(cluster)
    _start_controllers(cluster)
    _start_dns(cluster)
    volumes.create_classes(Api(cluster.pki))
    _start(cluster, "volumes", daemons.restarting(sys.executable, DRIVER, "--folder", cluster.folder, "provision"))


def start_api_server(cluster: Cluster) -> None:
    """Start the API server, unless it runs, and wait until it is ready."""
    if not cgroups.processes(f"{cluster.control_unit}/apiserver"):
        _start(cluster, "apiserver", _api_server(cluster))
    api = Api(cluster.pki)
    until("the API server is ready", lambda: api.find("/readyz"), READY_TIMEOUT_S, cluster.log("apiserver"))


def kill_api_server(cluster: Cluster) -> None:
    """End the API server with SIGKILL."""
    cgroups.kill(f"{cluster.control_unit}/apiserver")


def require_running(cluster: Cluster) -> None:
    """Refuse a cluster whose API server does not answer, for example after a reboot."""
    if not Api(cluster.pki).find("/version"):
        raise ClusterError(f"the cluster in {cluster.folder} does not answer: run `make cluster-down`")


def _start(cluster: Cluster, name: str, command: Sequence[str | Path]) -> None:
    daemons.start(command, groups=[cgroups.tracked(cluster.control_unit) / name], log=cluster.log(name))


def _start_etcd(cluster: Cluster) -> None:
    clients = f"http://127.0.0.1:{ETCD_PORT}"
    peers = f"http://127.0.0.1:{ETCD_PEER_PORT}"
    command = (
        f"{programs.kubernetes(cluster.version)}/etcd",
        f"--data-dir={cluster.folder}/etcd",
        f"--listen-client-urls={clients}",
        f"--advertise-client-urls={clients}",
        f"--listen-peer-urls={peers}",
        f"--initial-advertise-peer-urls={peers}",
        f"--initial-cluster=default={peers}",
        "--experimental-watch-progress-notify-interval=5s",  # as kubeadm sets it
    )
    _start(cluster, "etcd", command)


def _api_server(cluster: Cluster) -> Sequence[str]:
    policy = {
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [{"level": "Metadata"}],
    }
    return (
        f"{programs.kubernetes(cluster.version)}/kube-apiserver",
        f"--etcd-servers=http://127.0.0.1:{ETCD_PORT}",
        f"--bind-address={CONTROL_ADDRESS}",
        f"--advertise-address={CONTROL_ADDRESS}",
        f"--secure-port={API_PORT}",
        f"--service-cluster-ip-range={SERVICE_NETWORK}",
        f"--client-ca-file={cluster.pki}/ca.crt",
        f"--tls-cert-file={cluster.pki}/apiserver.crt",
        f"--tls-private-key-file={cluster.pki}/apiserver.key",
        f"--service-account-key-file={cluster.pki}/sa.pub",
        f"--service-account-signing-key-file={cluster.pki}/sa.key",
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
        "--authorization-mode=Node,RBAC",
        "--enable-admission-plugins=NodeRestriction",
        "--allow-privileged=true",
        "--enable-aggregator-routing=true",  # this machine has no kube-proxy, so it calls webhooks at their pods
        f"--audit-policy-file={write_json(cluster.folder / 'audit-policy.json', policy)}",
        f"--audit-log-path={cluster.audit_log}",
        "--audit-log-mode=batch",
        "--audit-log-batch-max-wait=1s",
        f"--kubelet-client-certificate={cluster.pki}/admin.crt",
        f"--kubelet-client-key={cluster.pki}/admin.key",
        "--kubelet-preferred-address-types=InternalIP",
    )


def _start_controllers(cluster: Cluster) -> None:
    folder = programs.kubernetes(cluster.version)
    alone = ("--leader-elect=false", "--secure-port=0")
    manager = daemons.restarting(
        folder / "kube-controller-manager",
        *alone,
        f"--kubeconfig={cluster.kubeconfig('controller-manager')}",
        f"--service-account-private-key-file={cluster.pki}/sa.key",
        f"--root-ca-file={cluster.pki}/ca.crt",
        f"--cluster-signing-cert-file={cluster.pki}/ca.crt",
        f"--cluster-signing-key-file={cluster.pki}/ca.key",
        f"--flex-volume-plugin-dir={cluster.folder}/volume-plugins",
        "--use-service-account-credentials",
        "--kube-api-qps=100",
        "--kube-api-burst=200",
    )
    _start(cluster, "controller-manager", manager)
    scheduler = daemons.restarting(folder / "kube-scheduler", *alone, f"--kubeconfig={cluster.kubeconfig('scheduler')}")
    _start(cluster, "scheduler", scheduler)


def _start_dns(cluster: Cluster) -> None:
    corefile = cluster.folder / "Corefile"
    corefile.write_text(f""".:{DNS_PORT} {{
    bind {CONTROL_ADDRESS}
    errors
    kubernetes cluster.local in-addr.arpa ip6.arpa {{
        kubeconfig {cluster.kubeconfig()} test
        pods insecure
        ttl {DNS_CACHE_S}
    }}
    cache {DNS_CACHE_S}
    loadbalance
}}
""")
    _start(cluster, "coredns", daemons.restarting(programs.pod_programs() / "bin" / "coredns", "-conf", corefile))
