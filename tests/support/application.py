"""A stand-in application for sidecar tests, which listens on a port and can hold the lock file."""

import socket
import subprocess
import sys
from pathlib import Path

SCRIPT = """
import socket, sys
server = socket.create_server((sys.argv[1], int(sys.argv[2])), family=socket.getaddrinfo(sys.argv[1], 0)[0][0])
print("listening", flush=True)
for _ in sys.stdin:
    server.close()
"""


class Application:
    """An application process that can be restarted on the same port."""

    def __init__(self, host: str = "127.0.0.1") -> None:
        self._host = host
        self._process: subprocess.Popen[str] | None = None
        # Bound, but not listening: no other test gets this port.
        self._reserved = socket.socket(socket.getaddrinfo(host, 0)[0][0])
        self._reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reserved.bind((host, 0))
        self.port = self._reserved.getsockname()[1]

    def start(self, lock_file: Path | None = None) -> Application:
        """Start the application, under ``flock`` if ``lock_file`` is given, and wait until it is listening."""
        command = [sys.executable, "-S", "-c", SCRIPT, self._host, str(self.port)]
        if lock_file is not None:
            command = ["flock", "-s", "-F", str(lock_file), *command]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout.readline() == "listening\n"
        return self

    def close_port(self) -> None:
        print(file=self._process.stdin, flush=True)

    def kill(self) -> None:
        if self._process is not None:
            with self._process:
                self._process.kill()
            self._process = None

    def close(self) -> None:
        self.kill()
        self._reserved.close()
