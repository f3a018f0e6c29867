"""The command line of the driver."""

import argparse
import os
import shlex
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from cluster import control_plane, images, ledger, lifecycle, network, nodes, programs, samples, volumes
from cluster.layout import NODES_MAX, Cluster, cluster_folder
from cluster.shell import ClusterError, say

DEFAULT_SIZE: Final = 3
INTERRUPTED: Final = 130
STOP_TIMEOUT_S: Final = 30.0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="hack/cluster/driver", description="A Kubernetes cluster for tests.")
    parser.add_argument("--folder", type=lambda text: Path(text).resolve(), default=cluster_folder())
    parser.add_argument("--kubernetes", choices=programs.VERSIONS, default=programs.DEFAULT_VERSION)
    parser.add_argument("--nodes", type=int, choices=range(1, NODES_MAX + 1), default=DEFAULT_SIZE)
    actions = parser.add_subparsers(dest="action", required=True)
    actions.add_parser("up", help="start a cluster")
    actions.add_parser("down", help="remove what `up` made")
    actions.add_parser("env", help="print the variables for a shell")
    for name, text in (
        ("with-helm", "run a command with Helm on PATH"),
        ("with-servers", "run a command with Helm, kubectl, etcd and kube-apiserver on PATH"),
        ("with-cluster", "run a command on the cluster that is up, or on one that is removed afterwards"),
    ):
        command = actions.add_parser(name, help=text)
        command.add_argument("program")
        command.add_argument("arguments", nargs=argparse.REMAINDER)
    build = actions.add_parser("build", help="build an image and load it into every node")
    build.add_argument("context", type=Path)
    build.add_argument("tag")
    build.add_argument("--target")
    build.add_argument("-f", "--dockerfile", type=Path)
    actions.add_parser("samples", help="load the images of the sample programs into every node")
    node = actions.add_parser("node", help="cut or restore the power or the cable of a node")
    node.add_argument("fault", choices=("kill", "start", "partition", "heal"))
    node.add_argument("name")
    actions.add_parser("api", help="kill or start the API server").add_argument("fault", choices=("stop", "start"))
    cpu = actions.add_parser("cpu", help="choose who gets CPU time on a busy machine")
    cpu.add_argument("policy", choices=tuple(nodes.CPU_WEIGHTS))
    actions.add_parser("provision", help="provision volumes; `up` starts this")
    return parser


def main(arguments: Sequence[str]) -> int:
    """Do what the arguments say, and return the exit code."""
    options = _parser().parse_args(arguments)
    for number in (signal.SIGTERM, signal.SIGHUP):  # so that a temporary cluster is removed
        signal.signal(number, signal.default_int_handler)
    try:
        if options.action.startswith("with-"):
            return _run_with(options)
        _act(options)
    except (ClusterError, OSError) as error:
        say(str(error))
        return 1
    except KeyboardInterrupt:
        say("interrupted")
        return INTERRUPTED
    return 0


def _run_with(options: argparse.Namespace) -> int:
    command = [options.program, *options.arguments]
    if options.action != "with-cluster":
        variables = lifecycle.tools(options.kubernetes, has_servers=options.action == "with-servers")
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores it, and the command would inherit that
        os.execvpe(options.program, command, {**os.environ, **variables})
    programs.require_kubelet(options.kubernetes)
    lifecycle.require_root()
    with lifecycle.borrowed(options.folder, options.kubernetes, options.nodes) as cluster:
        return _call(command, lifecycle.environment(cluster))


def _call(command: Sequence[str], variables: Mapping[str, str]) -> int:
    process = subprocess.Popen(command, env={**os.environ, **variables})
    try:
        return process.wait()
    except KeyboardInterrupt:
        process.terminate()
        try:
            process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
        raise


def _act(options: argparse.Namespace) -> None:
    match options.action:
        case "up":
            programs.require_kubelet(options.kubernetes)
            _up(lifecycle.prepare(options.folder, options.kubernetes, options.nodes))
        case "down":
            ledger.remove_all(options.folder)
        case "env":
            for name, value in lifecycle.environment(Cluster.load(options.folder)).items():
                print(f"export {name}={shlex.quote(value)}")
        case "build":
            cluster = Cluster.load(options.folder)
            images.build(options.context, options.tag, target=options.target, dockerfile=options.dockerfile)
            with tempfile.TemporaryDirectory(dir=cluster.folder) as folder:
                images.save(options.tag, Path(folder, "image.tar"))
                nodes.load(cluster, Path(folder, "image.tar"))
        case "samples":
            cluster = Cluster.load(options.folder)
            for archive in samples.archives():
                nodes.load(cluster, archive)
        case "cpu":
            nodes.share_cpu(Cluster.load(options.folder), options.policy)
        case "node":
            _break_node(Cluster.load(options.folder), options.fault, options.name)
        case "api" if options.fault == "stop":
            control_plane.kill_api_server(Cluster.load(options.folder))
        case "api":
            control_plane.start_api_server(Cluster.load(options.folder))
        case "provision":
            volumes.provision(options.folder)


def _up(cluster: Cluster) -> None:
    try:
        lifecycle.start(cluster)
    except BaseException:
        say(f"the cluster in {cluster.folder} is incomplete; `make cluster-down` removes it")
        raise


def _break_node(cluster: Cluster, fault: str, name: str) -> None:
    node = cluster.node(name)
    match fault:
        case "kill":
            nodes.kill(node)
        case "start":
            nodes.start(cluster, node)
        case _:
            network.set_cable(cluster, node, is_plugged=fault == "heal")
