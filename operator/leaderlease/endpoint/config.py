"""The settings of ``leaderlease lease-endpoint``."""

from dataclasses import dataclass
from pathlib import Path

from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.pod.config import PodConfig


@dataclass(frozen=True, slots=True, kw_only=True)
class EndpointConfig(PodConfig):
    """The validated settings. The command's ``--help`` describes them.

    Attributes:
        ungated: The paths that the write gate exempts, or None if there is no gate.
    """

    lease: str
    serve_as: str
    listen: Endpoint
    kubeconfig: Path | None
    pass_through: Path | None
    ungated: tuple[str, ...] | None
    is_sealed: bool
    releases_on_exit: bool
