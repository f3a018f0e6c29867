"""A ``Connection`` whose endpoints are the names of the nodes' pods, and which reaches them through forwarded ports."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from leaderlease.cli.connection import Connection
from leaderlease.cli.plugin.forward import NO_ANSWER, Forward
from leaderlease.client.sdk import Client, NodeClient
from leaderlease.errors import CauseCode, ConnectionFailed, LeaderLeaseError
from leaderlease.wire.standing import Standing

STRAGGLER_S: Final = 0.5
"""The least time that the other forwards get after the first one has opened."""


@dataclass(frozen=True, slots=True)
class ForwardedConnection(Connection):
    """The settings for connecting to nodes through ``forwards``, which has an entry for each endpoint.

    Attributes:
        opening_s: How long the first forward took to open. That needs more round trips than a handshake does.
    """

    forwards: Mapping[str, Forward] = field(default_factory=dict)
    opening_s: float = 0.0

    def client(self, endpoints: Sequence[str] | None = None) -> Client:
        """Return a client that prefers the open forwards, and ignores the endpoints that nodes announce."""
        forwards = [self.forwards[pod] for pod in endpoints or self.endpoints]
        forwards.sort(key=lambda forward: (not forward.is_open, forward.error is not None))
        addresses = [forward.address for forward in forwards]
        client = NodeClient(
            addresses, tls=self.tls, token=self.token, timeout=self.timeout_s, name="kubectl-leaderlease"
        )
        client.allow_handshakes_of(min(self.opening_s, self.timeout_s))
        return client

    async def resolve(self, endpoints: Sequence[str]) -> None:
        """Wait until the forward to one of these pods is open, or all of them have failed."""
        forwards = [self.forwards[pod] for pod in endpoints]
        while not any(forward.is_open for forward in forwards):
            waits = [asyncio.create_task(one.settled.wait()) for one in forwards if not one.settled.is_set()]
            if not waits:
                return
            try:
                await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for wait in waits:
                    wait.cancel()

    @contextlib.asynccontextmanager
    async def connected(self, endpoints: Sequence[str] | None = None) -> AsyncIterator[Client]:
        """Yield a connected client, and close it on exit.

        Raises:
            ConnectionFailed: No pod responded within ``timeout_s``. The message names pods instead of local ports.
        """
        pods = endpoints or self.endpoints
        with self._naming_pods(pods):
            client = await self._connect(pods)
            try:
                yield client
            finally:
                await client.close()

    async def standing(self, endpoint: str, timeout_s: float) -> Standing:
        """Return the lifecycle state of the node in one pod.

        Raises:
            ConnectionFailed: The node did not respond, or rejected this client.
        """
        direct = Connection((self.forwards[endpoint].address,), self.tls, timeout_s, self.token)
        with self._naming_pods([endpoint]):
            return await direct.standing(direct.endpoints[0], timeout_s)

    async def stop_waiting_for_dead_pods(self) -> None:
        """Give up the forwards that are much slower than the first, if their nodes are also unreachable for a peer."""
        await asyncio.sleep(max(STRAGGLER_S, self.opening_s))
        if all(forward.settled.is_set() for forward in self.forwards.values()):
            return
        with contextlib.suppress(LeaderLeaseError):
            async with self.connected() as client:
                for name, _, is_reachable, _ in (await client.status()).peers:
                    if not is_reachable and name in self.forwards:
                        self.forwards[name].give_up(f"{NO_ANSWER}, and neither do the other nodes; check its host")

    def failure(self, pods: Sequence[str], reasons: Mapping[str, str]) -> ConnectionFailed:
        """Return the error for pods that did not serve a client. ``reasons`` has the SDK's reason for each address."""
        found = {
            pod: str(self.forwards[pod].error or reasons.get(self.forwards[pod].address, NO_ANSWER)) for pod in pods
        }
        groups = {reason: [pod for pod in found if found[pod] == reason] for reason in found.values()}
        text = "; ".join(f"{', '.join(names)}: {reason}" for reason, names in groups.items())
        return ConnectionFailed(f"could not connect to {text}", found)

    def _with_pods(self, pods: Sequence[str], error: ConnectionFailed) -> ConnectionFailed:
        """Return an error of the SDK with pods in the place of local ports."""
        named = self.failure(pods, error.reasons)
        addresses = {pod: self.forwards[pod].address for pod in pods}
        named.cause = error.cause
        named.causes = {pod: error.causes[address] for pod, address in addresses.items() if address in error.causes}
        return named

    def name_pods_in_log(self, record: logging.LogRecord) -> bool:
        """A log filter that rewrites the SDK's warning about a long outage, which names local ports."""
        if isinstance(record.args, tuple):
            record.args = tuple(
                self._with_pods(self.endpoints, one) if isinstance(one, ConnectionFailed) else one
                for one in record.args
            )
        return True

    async def _connect(self, pods: Sequence[str]) -> Client:
        """Connect, and try again while handshakes are merely slow."""
        latest = ConnectionFailed(NO_ANSWER)
        try:
            async with asyncio.timeout(self.timeout_s):
                while True:
                    await self.resolve(pods)
                    try:
                        return await self.client(pods).__aenter__()
                    except ConnectionFailed as error:
                        latest = error
                        is_starting = not all(self.forwards[pod].settled.is_set() for pod in pods)
                        if not is_starting and CauseCode.UNREACHABLE not in error.causes.values():
                            raise
        except TimeoutError:
            raise self._with_pods(pods, latest) from None

    @contextlib.contextmanager
    def _naming_pods(self, pods: Sequence[str]) -> Iterator[None]:
        try:
            yield
        except ConnectionFailed as error:
            if not any(self.forwards[pod].address in error.reasons for pod in pods):
                raise
            raise self._with_pods(pods, error) from None
