"""Runs a health check command under a watchdog, so that none of its processes outlives the command or its timeout.

- One watchdog runs all checks, one at a time. It exits with the sidecar, and is replaced if it dies.
- A check does not start while a process of the previous one remains, so processes cannot pile up.
- The watchdog starts the command and enforces the timeout, so neither blocks the event loop.
"""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from leaderlease.base.background.worker import Worker
from leaderlease.run.messages import MESSAGE_BYTES_MAX, boot_ms

START_TIMEOUT_S: Final = 10.0
"""How long the watchdog may take to start. This does not count toward the check's timeout."""
KILL_TIMEOUT_S: Final = 1.0
"""Extra time after a check's timeout to wait for the watchdog to report that the check's processes have exited."""
_PROGRAM: Final = (
    "import sys; sys.path.append(sys.argv[1]); "
    "from leaderlease.run.watchdog import serve_checks; serve_checks(sys.argv[2:])"
)


class CheckWatchdog:
    """The sidecar's connection to the health check watchdog. The watchdog process is started on the first check."""

    def __init__(self, argv: Sequence[str]) -> None:
        self._argv = tuple(argv)
        self._worker = Worker("health")
        self._turn = asyncio.Lock()
        self._socket: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._is_busy = False
        """True while waiting for the watchdog to report that it has started or that a check has finished."""

    async def run(self, timeout_s: float) -> int:
        """Run the health check command once and return its exit code, which is negative if a signal killed it.

        Raises:
            OSError: The command could not be started, or it timed out (``TimeoutError``).
        """
        async with self._turn:
            if self._socket is None:
                self._start()
                await self._report(START_TIMEOUT_S)
            elif self._is_busy:
                await self._report(timeout_s)
            assert self._socket is not None
            kill_ms = boot_ms() + timeout_s * 1000
            with contextlib.suppress(ConnectionError):  # _report() detects that the watchdog has exited.
                self._socket.send(f"start\0{kill_ms}\0{kill_ms}".encode())
            self._is_busy = True
            match await self._report(timeout_s + KILL_TIMEOUT_S):
                case ["failed", number]:
                    raise OSError(int(number), os.strerror(int(number)))
                case ["exited", code]:
                    return int(code)
            raise TimeoutError

    async def close(self) -> None:
        """Stop the watchdog, which also kills any running check."""
        self._hang_up()
        self._worker.submit(self._reap, "reap")
        await self._worker.catch_up(KILL_TIMEOUT_S)

    def _start(self) -> None:
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.setblocking(False)
        self._is_busy = True
        self._worker.submit(lambda: self._spawn(theirs))

    def _spawn(self, theirs: socket.socket) -> None:
        self._reap()
        # Without site packages, the watchdog takes little memory. A failure closes the socket.
        words = [sys.executable, "-P", "-S", "-c", _PROGRAM, str(Path(__file__).parents[2]), *self._argv]
        with theirs, contextlib.suppress(OSError):
            self._process = subprocess.Popen(
                words,
                stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )

    def _reap(self) -> None:
        if self._process is not None:
            self._process.wait()

    def _hang_up(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    async def _report(self, timeout_s: float) -> list[str]:
        """Wait for the running health check to finish, and return the fields of the watchdog's final message.

        Return ``["late"]`` instead if the watchdog had to kill the command.
        """
        assert self._socket is not None
        late: list[str] = []
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    data = await self._receive(self._socket)
                except ConnectionResetError:
                    data = b""
                if not data:
                    self._hang_up()
                    raise ChildProcessError("the health check process exited or could not be started")
                fields = data.decode().split("\0")
                if fields == ["late"]:
                    late = fields
                elif fields[0] not in ("refused", "survives"):
                    self._is_busy = False
                    return late or fields

    async def _receive(self, sock: socket.socket) -> bytes:
        """Return the watchdog's next message. Unlike with ``sock_recv``, cancellation never loses a message."""
        loop = asyncio.get_running_loop()
        is_readable = asyncio.Event()
        descriptor = sock.fileno()
        loop.add_reader(descriptor, is_readable.set)
        try:
            await is_readable.wait()
        finally:
            loop.remove_reader(descriptor)
        return sock.recv(MESSAGE_BYTES_MAX)
