"""The settings of ``leaderlease lease-endpoint``."""

from dataclasses import dataclass
from pathlib import Path

from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.pod.client import ClientConfig


@dataclass(frozen=True, slots=True, kw_only=True)
class EndpointConfig(ClientConfig):
    """The validated settings. The command's ``--help`` describes them.

    Attributes:
        is_idle: Whether the pod lacks the injection label, so that the endpoint must not claim the lease.
        ungated: The paths that the write gate exempts, or None if there is no gate.
    """

    lease: str
    serve_as: str
    listen: Endpoint
    listen_pod: Endpoint | None
    kubeconfig: Path | None
    pass_through: Path | None
    ungated: tuple[str, ...] | None
    state_dir: Path | None
    grace_s: float
    is_sealed: bool
    releases_on_exit: bool
    is_idle: bool
