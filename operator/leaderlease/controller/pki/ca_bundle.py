"""Distributes renewed CA certificates to running pods, which would otherwise keep their original CA bundle.

- An injected pod trusts exactly the CAs that this operator trusts. It therefore trusts both CAs during a rotation, and
  only the new CA afterwards.
- A pod is skipped if it uses none of this operator's LeaderLeases, or if it was injected without TLS.
- If the CA file cannot be read, pods keep their current bundle. The error is logged once each time the file changes.
"""

import asyncio
import contextlib
import logging
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from leaderlease.base.background.blocking_call import BlockingCall
from leaderlease.base.net import tls
from leaderlease.base.net.tls_reload import PERIOD_S
from leaderlease.controller.actions import Action, Annotate
from leaderlease.controller.kube.cache import Cache
from leaderlease.controller.kube.pods import Pod, certificates_digest
from leaderlease.controller.kube.queue import Queue, QueueKey, Subject
from leaderlease.controller.kube.resource import ANNOTATION_CA, DIRECT, INJECTED, LEADER_QUORUM
from leaderlease.controller.kube.specs import is_of_another
from leaderlease.errors import ConfigError

PEM_BYTES_MAX: Final = 64 << 10
"""Maximum size of the CA bundle. A pod's annotations are limited to 256 KiB in total."""

logger = logging.getLogger("leaderlease.operator.ca")


def read_ca_bundle(path: Path) -> str:
    """Read and validate a CA bundle file, and return only its certificates.

    Raises:
        ValueError: The file is unreadable or too large, contains no certificate, or contains a corrupt certificate.
    """
    try:
        text = tls.read_ca_bundle(path, waits=False)
        tls.check_ca_bundle(path, text)
    except ConfigError as error:
        raise ValueError(f"{path}: could not read the nodes' CA certificate: {error}") from error
    if len(text) > PEM_BYTES_MAX:
        raise ValueError(f"{path}: must contain certificates in PEM format and be at most {PEM_BYTES_MAX} bytes")
    return text


def plan_ca_bundle(pod: Pod, pem: str, *, is_ours: bool) -> list[Action]:
    """Return the actions needed, if any, to update a pod's CA bundle to ``pem``."""
    is_changing = pod.sidecar in (INJECTED, DIRECT) and not pod.is_over and not pod.is_terminating
    if not is_ours or not is_changing or not pod.ca_digest or pod.ca_digest == certificates_digest(pem):
        return []
    return [Annotate(pod, ANNOTATION_CA, pem)]


@dataclass(eq=False, repr=False)
class CaBundle:
    """Monitors the operator's CA bundle file, and queues the injected pods when it changes.

    Args:
        ca: The path to the nodes' CA bundle, in PEM format.
        namespace: The operator's namespace.
        nodes_due: Set to check the operator's own nodes at once, because ``status.access`` contains the bundle.
    """

    ca: Path
    namespace: str
    cache: Cache
    queue: Queue[QueueKey]
    nodes_due: asyncio.Event

    def __post_init__(self) -> None:
        self._seen: tls.Stamp | None = None
        self.pem = ""

    async def run(self) -> None:
        """Poll the CA bundle file for changes until cancelled."""
        reading = BlockingCall("read CAs", self.poll)
        told = self.pem
        while True:
            with contextlib.suppress(OSError):  # The operator's certificate reloader already reports a hung read.
                await reading.result(PERIOD_S)
            if certificates_digest(self.pem) != certificates_digest(told):
                told = self.pem
                self.nodes_due.set()
                for pod in self.cache.all_pods():
                    if pod.ca_digest:
                        self.queue.add(QueueKey(Subject.POD, pod.namespace, pod.name))
            await asyncio.sleep(PERIOD_S)

    def poll(self) -> bool:
        """Return whether the certificates in the CA bundle file have changed. May block on file I/O."""
        stamp = tls.stamp((self.ca,))
        if stamp == self._seen:
            return False
        self._seen = stamp
        try:
            pem = read_ca_bundle(self.ca)
        except ValueError as error:
            logger.error("could not reload the CA bundle, so pods will keep their current CA certificates: %s", error)
            return False
        before, self.pem = self.pem, pem
        return certificates_digest(before) != certificates_digest(pem)

    def behind(self) -> int:
        """Return the number of pods whose CA bundle is out of date."""
        return sum(bool(self.plan(pod)) for pod in self.cache.all_pods())

    def plan(self, pod: Pod) -> list[Action]:
        """Return the action that gives a pod the current bundle, if it needs one."""
        return plan_ca_bundle(pod, self.pem, is_ours=self._is_ours(pod)) if self.pem else []

    def _is_ours(self, pod: Pod) -> bool:
        specs = [entry.spec for name in pod.injected if (entry := self.cache.lease((pod.namespace, name)))]
        quorums = {spec.quorum for spec in specs if spec is not None}
        return any(not is_of_another(self.cache.get(LEADER_QUORUM, "", one), self.namespace) for one in quorums)
