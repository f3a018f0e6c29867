"""A loopback port that leads to one node's pod for as long as a command runs.

- ``kubectl port-forward`` exits when one of its connections is refused or reset, and when its pod is deleted. So it is
  started again, and clients connect to a port of this process, which stays the same.
- A connection to kubectl is always closed in good order, because a reset would end its other connections, too.
- kubectl does not notice a dead host. So it is also started again if it leaves a connection without an answer.
"""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator
from typing import Final

from leaderlease.base.backoff import doubled
from leaderlease.cli.plugin.kubectl import Forbidden, Kubectl, KubectlError, NotFound, error_of, read_messages

LOOPBACK: Final = "127.0.0.1"
START_TIMEOUT_S: Final = 15.0
"""How long kubectl may take to open the port, unless the command's timeout is longer."""
PAUSE_FIRST_S: Final = 0.25
PAUSE_MAX_S: Final = 5.0
"""Bounds of the pause before kubectl is started again after a failure."""
EXIT_TIMEOUT_S: Final = 0.5
"""How long to wait for kubectl's error after it has closed a connection without an answer."""
DRAIN_TIMEOUT_S: Final = 5.0
"""How long the node may take to close a connection that the client has closed."""
CONNECTIONS_MAX: Final = 256
READ_BYTES: Final = 64 << 10
NO_ANSWER: Final = "its port-forward gets no answer"

_LISTENING: Final = re.compile(rb"Forwarding from 127\.0\.0\.1:(\d+) ")


class Forward:
    """Keeps a port-forward to one pod open.

    Args:
        port: The port in the pod.
        timeout_s: How long a connection may stay without an answer.

    Attributes:
        address: The loopback address that clients connect to. Set by :meth:`opened`.
        settled: Set while the forward works or is known to fail, and clear while the outcome is open.
        error: The last failure, until the node has answered again.
    """

    def __init__(self, kubectl: Kubectl, *, namespace: str, pod: str, port: int, timeout_s: float) -> None:
        self._kubectl = kubectl
        flags = (f"--address={LOOPBACK}", f"--namespace={namespace}")
        self._command = ("port-forward", *flags, "--", f"pod/{pod}", f":{port}")
        self._timeout_s = timeout_s
        self.address = ""
        self.settled = asyncio.Event()
        self.error: KubectlError | None = None
        self._tunnel: _Tunnel | None = None
        self._relays: set[asyncio.Task[None]] = set()

    @property
    def is_open(self) -> bool:
        """Whether kubectl has opened its port."""
        return self._tunnel is not None

    def give_up(self, reason: str) -> None:
        """Stop waiting for a forward that is still starting. It is used if it opens later."""
        if not self.settled.is_set():
            self.error = KubectlError(reason)
            self.settled.set()

    @contextlib.asynccontextmanager
    async def opened(self) -> AsyncIterator[None]:
        """Listen on a free port and start kubectl, without waiting for it. End both at the end of the block."""
        server = await asyncio.start_server(self._accept, LOOPBACK, 0)
        self.address = f"{LOOPBACK}:{server.sockets[0].getsockname()[1]}"
        keeper = asyncio.create_task(self._keep_open())
        try:
            yield
        finally:
            server.close()
            tasks = [keeper, *self._relays]
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _keep_open(self) -> None:
        failures = 0
        while True:
            try:
                await self._run_kubectl()
                failures = 0
            except KubectlError as error:
                self.error = error
                self.settled.set()
                await asyncio.sleep(doubled(failures, first=PAUSE_FIRST_S, longest=PAUSE_MAX_S))
                failures += 1

    async def _run_kubectl(self) -> None:
        """Run kubectl once. Return if it has worked and was then dropped, so that it can start again at once.

        Raises:
            KubectlError: The forward does not work.
        """
        tunnel = _Tunnel(self._timeout_s)
        try:
            async with self._kubectl.started(*self._command) as process, tunnel.limit:
                tunnel.expect_answer(max(START_TIMEOUT_S, self._timeout_s))
                messages, _ = await asyncio.gather(read_messages(process), self._follow_output(process, tunnel))
            if not tunnel.has_answered:
                self.error = _failure(messages)
                raise self.error
            self.settled.clear()
        except TimeoutError:
            raise KubectlError(NO_ANSWER) from None
        finally:
            self._tunnel = None
            tunnel.ended.set()

    async def _follow_output(self, process: asyncio.subprocess.Process, tunnel: _Tunnel) -> None:
        """Read the port from kubectl's output. Continue to read, because it prints a line for each connection."""
        assert process.stdout is not None
        async for line in process.stdout:
            if found := _LISTENING.match(line):
                tunnel.port = int(found[1])
                tunnel.stop_expecting()
                self._tunnel = tunnel
                self.settled.set()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._relays) >= CONNECTIONS_MAX:
            writer.close()
            return
        task = asyncio.create_task(self._relay(reader, writer))
        self._relays.add(task)
        task.add_done_callback(self._relays.discard)
        task.add_done_callback(lambda _: writer.close())

    async def _relay(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        await self.settled.wait()
        if (tunnel := self._tunnel) is None:
            return
        has_answered = False
        # The TimeoutError of ``draining`` is an OSError, too.
        with contextlib.suppress(OSError):
            from_node, to_node = await asyncio.open_connection(LOOPBACK, tunnel.port)
            async with asyncio.timeout(None) as draining:
                sending = asyncio.create_task(_send(from_client, to_node, tunnel, draining))
                try:
                    # Read until the node closes the connection, even if the client has left.
                    while data := await from_node.read(READ_BYTES):
                        has_answered = tunnel.has_answered = True
                        tunnel.stop_expecting()
                        self.error = None
                        await _pass_on(data, to_client)
                finally:
                    sending.cancel()
                    to_node.close()
        if not has_answered:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(EXIT_TIMEOUT_S):
                    await tunnel.ended.wait()


class _Tunnel:
    """One run of ``kubectl port-forward``.

    Attributes:
        limit: Ends the run if an expected answer does not arrive.
        has_answered: Whether any data has come from the node.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self.port = 0
        self.limit = asyncio.timeout(None)
        self.has_answered = False
        self.ended = asyncio.Event()

    def expect_answer(self, within_s: float | None = None) -> None:
        if self.limit.when() is None:
            self._end_at(asyncio.get_running_loop().time() + (within_s or self._timeout_s))

    def stop_expecting(self) -> None:
        self._end_at(None)

    def _end_at(self, when: float | None) -> None:
        # Connections can outlast their run, whose limit can then no longer be changed.
        with contextlib.suppress(RuntimeError):
            self.limit.reschedule(when)


async def _send(
    from_client: asyncio.StreamReader, to_node: asyncio.StreamWriter, tunnel: _Tunnel, draining: asyncio.Timeout
) -> None:
    """Pass the client's data on. When the client has left, tell the node, and limit the wait for its end."""
    with contextlib.suppress(OSError):
        if data := await from_client.read(READ_BYTES):
            tunnel.expect_answer()
        while data:
            to_node.write(data)
            await to_node.drain()
            data = await from_client.read(READ_BYTES)
    with contextlib.suppress(OSError):
        to_node.write_eof()
    draining.reschedule(asyncio.get_running_loop().time() + DRAIN_TIMEOUT_S)


async def _pass_on(data: bytes, to_client: asyncio.StreamWriter) -> None:
    """Send data to the client, or drop it if the client has left."""
    if not to_client.is_closing():
        to_client.write(data)
        with contextlib.suppress(OSError):
            await to_client.drain()


def _failure(messages: str) -> KubectlError:
    """Return why a forward has failed, in words that fit after the name of its pod."""
    error = error_of(messages)
    if isinstance(error, Forbidden):
        return error
    if isinstance(error, NotFound):
        return KubectlError("the pod does not exist")
    if found := re.search(r"pod is not running\. Current status=(\w+)", messages):
        return KubectlError(f"the pod is {found[1]}")
    if "error dialing backend" in messages:
        return KubectlError("the API server cannot reach the pod's host")
    if "error forwarding port" in messages:
        return KubectlError("the node in the pod is not running")
    return error
