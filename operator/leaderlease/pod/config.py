"""The settings that a sidecar and a Lease endpoint share."""

from dataclasses import dataclass
from pathlib import Path

from leaderlease.base.parsing import hosts
from leaderlease.client.transport.endpoints import Endpoint
from leaderlease.conventions.settings import STEP_DOWN_GRACE
from leaderlease.pod.client import ClientConfig


@dataclass(frozen=True, slots=True, kw_only=True)
class PodConfig(ClientConfig):
    """The common part of ``SidecarConfig`` and ``EndpointConfig``.

    Attributes:
        listen_pod: An optional second address, which serves only read-only requests.
        state_dir: The directory that preserves lease nonces across restarts. If None, nothing is saved.
        is_idle: Whether the pod lacks the injection label, and so must not compete.
    """

    listen_pod: Endpoint | None = None
    state_dir: Path | None = None
    step_down_grace_s: float = STEP_DOWN_GRACE.default
    is_idle: bool = False


def parse_listen(flag: str, text: str) -> Endpoint:
    """Parse ``host:port``, or ``:port`` for all addresses. Port 0 selects a free port.

    Raises:
        ConfigError: The text has neither form.
    """
    return Endpoint(*hosts.parse_listen(text, flag))
