"""``leaderlease lease-endpoint``: serves a Kubernetes Lease to the unmodified program in the same pod."""

import asyncio
import gc
from pathlib import Path
from typing import Any

import click

from leaderlease.base.parsing.hosts import is_loopback, refuse_address
from leaderlease.base.parsing.names import parse_declarable_name, parse_leases
from leaderlease.cli import log_to_stderr, pod_options, types
from leaderlease.cli.option_groups import CONNECTION, GroupedCommand
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.conventions.endpoint import COMMAND, PORT_ENDPOINT, parse_gate, parse_kubernetes_lease
from leaderlease.conventions.settings import ENDPOINT_SETTINGS
from leaderlease.endpoint.config import EndpointConfig
from leaderlease.errors import ConfigError
from leaderlease.pod.config import parse_listen


def _parse_loopback(text: str, flag: str) -> Endpoint:
    """Parse the address for the program. Whoever reaches it can claim and release the lease (L14)."""
    address = parse_listen(flag, text)
    if not is_loopback(str(address)):
        refuse_address(flag, text, f"a loopback address with a port, such as 127.0.0.1:{PORT_ENDPOINT}")
    return address


@click.command(
    COMMAND,
    cls=GroupedCommand,
    sections={
        "Election": "--lease --namespace --identity --pod-uid --sealed",
        "Connection": CONNECTION,
        "Answers to the program": "--serve-as --listen --listen-pod --write-kubeconfig --pass-through --gate-writes",
        "Handover, shutdown and restart": "--step-down-grace --release-on-exit --state-dir",
    },
)
@types.option("--lease", "leases", multiple=True, help="Lease at the quorum: NAMESPACE/NAME, or a name in --namespace.")
@types.option(
    "--serve-as",
    type=types.Parsed("lease", lambda text, flag: text and parse_kubernetes_lease(text.strip(), flag)),
    default="",
    help="Kubernetes Lease that the program uses: NAMESPACE/NAME.  [default: the value of --lease]",
)
@types.option("--namespace", default="default", downward="POD_NAMESPACE", help="Namespace of --lease.")
@pod_options.candidate
@types.option(
    "--listen",
    type=types.Parsed("address", _parse_loopback),
    default=f"127.0.0.1:{PORT_ENDPOINT}",
    help="Loopback host:port for the program. It serves plain HTTP, or HTTPS with --pass-through.",
)
@pod_options.listen_pod
@types.option(
    "--write-kubeconfig", "kubeconfig", type=pod_options.PATH, help="Path of a kubeconfig to write for the program."
)
@types.option(
    "--pass-through",
    type=click.Path(path_type=Path, file_okay=False),
    help="Pass all other requests to the API server. The endpoint writes a service account for the program there.",
)
@types.option(
    "--gate-writes",
    "ungated",
    type=types.Parsed("rule", parse_gate),
    help="Pass writes to the API server only while this endpoint leads: 'all', or 'except PATH...' in quotes.",
)
@types.option(
    "--sealed", "is_sealed", is_flag=True, help="Claim the lease only while the operator has sealed the real Lease."
)
@types.option(
    "--release-on-exit",
    "releases_on_exit",
    is_flag=True,
    help="Release the lease about 3 s after SIGTERM or Ctrl-C. Only safe if the program always ends first.",
)
@types.option(
    "--state-dir",
    type=pod_options.PATH,
    help="Directory that keeps the claim and the certificate, so that the program survives a restart of the endpoint.",
)
@pod_options.credentials
@pod_options.declared(ENDPOINT_SETTINGS)
@types.log_format_option()
def lease_endpoint(*, leases: tuple[str, ...], serve_as: str, namespace: str, log_level: str, **options: Any) -> None:
    """Let an unmodified controller elect at the quorum, through a Kubernetes Lease on localhost.

    The controller keeps its leader while the API server is away. It gets no fencing, and no faster failover than its
    own timers allow. See `leaderlease help lease-endpoint` and `leaderlease help write-gate`.

    \b
    leaderlease lease-endpoint --lease shop/billing --write-kubeconfig kubeconfig
    """
    log_to_stderr(log_level)
    names = parse_leases(leases, namespace)
    if len(names) != 1:
        raise ConfigError(f"--lease: specify exactly one lease, for example --lease shop/billing; got {len(names)}")
    parse_declarable_name(names[0], "--lease")
    if options["ungated"] is not None and options["pass_through"] is None:
        raise ConfigError("--gate-writes needs --pass-through, because the endpoint sees no other writes without it")
    config = pod_options.configure(EndpointConfig, lease=names[0], serve_as=serve_as or names[0], **options)
    # The objects that exist now live until exit, so the garbage collector need not scan them.
    gc.collect()
    gc.freeze()
    asyncio.run(_serve(config))


async def _serve(config: EndpointConfig) -> None:
    from leaderlease.endpoint.agent import LeaseEndpoint

    await LeaseEndpoint(config).run()
