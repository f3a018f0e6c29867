"""Follows the logs of pods, and finds out when each process of an unmodified client-go program led.

A reign begins with client-go's line about the acquired lease, at the time that the process gave it. It ends when the
process has exited: these programs exit when they lose. Neither needs the API server or a change to the pod.
"""

import contextlib
import math
import os
import re
import select
import threading
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import IO

from e2e.harness import kube
from e2e.harness.reigns import Reign, boottime_ms, check_reigns
from support import pidfd
from support.vanishing import contents, entries

ACQUIRED = re.compile(rb"^(\d{4})-\S+ std\w+ F I(\d{4} [\d:.]+) .*successfully acquired lease", re.IGNORECASE)
"""A line of the container runtime's log. The groups are the year, and the rest of the time as klog writes it."""
SIDECAR = "leaderlease"
POLL_S = 0.05


def acquired_at(line: bytes) -> float | None:
    """Return when a process acquired its lease, if this line of its log says so. Containers log in UTC."""
    found = ACQUIRED.match(line)
    if found is None:
        return None
    return datetime.strptime(f"{found[1].decode()}{found[2].decode()}Z", "%Y%m%d %H:%M:%S.%f%z").timestamp()


def process_in(uid: str, word: str) -> int | None:
    """Return the process of a pod that has ``word`` in its command line."""
    for pid in kube.processes_of(uid):
        with contextlib.suppress(OSError):
            if word.encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
                return pid
    return None


def _log_folders() -> list[Path]:
    """Return /var/log/pods as each kubelet sees it."""
    names = contents(process / "comm" for process in entries(Path("/proc")) if process.name.isdigit())
    found = [path.parent / "root/var/log/pods" for path, name in names.items() if name == b"kubelet\n"]
    assert found, "no kubelet runs on this machine's kernel"
    return found


class PodLogs:
    """Reads the logs of the pods whose names begin with ``name``."""

    def __init__(self, namespace: str, name: str) -> None:
        self._pattern = f"{namespace}_{name}-*/*/*.log"
        self._folders = _log_folders()
        # An open log stays readable after the kubelet has deleted it.
        self._logs: dict[Path, IO[bytes]] = {}
        self._lines: dict[Path, list[bytes]] = {}

    def log(self, pod: str = "", container: str = "") -> str:
        """Return what the containers have logged in all their runs. An empty name matches all."""
        return "".join(
            f"{pod_of(path)[0]}/{path.parent.name} {line.decode(errors='replace')}"
            for path, lines in list(self._lines.items())
            if pod in ("", pod_of(path)[0]) and container in ("", path.parent.name)
            for line in lines
        )

    def find_kubelets(self) -> None:
        """Look for the kubelets again, after a host has been switched on."""
        self._folders = _log_folders()

    def read(self) -> Iterator[tuple[Path, bytes]]:
        """Yield the new lines, each with its log."""
        for folder in self._folders:
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # a pod or the kubelet is gone
                for path in folder.glob(self._pattern):
                    # After a restart of the kubelet, a log has another path with the same end.
                    if not any(path.parts[-3:] == known.parts[-3:] for known in self._logs):
                        self._logs[path] = path.open("rb")
        for path, file in self._logs.items():
            for line in file.readlines():
                if not line.endswith(b"\n"):
                    file.seek(-len(line), os.SEEK_CUR)
                    break
                self._lines.setdefault(path, []).append(line)
                yield path, line

    def close(self) -> None:
        """Close the logs."""
        for file in self._logs.values():
            file.close()


class Follower(PodLogs):
    """Finds the reigns of a client-go program. ``word`` identifies the program's command line."""

    def __init__(self, namespace: str, name: str, word: str) -> None:
        super().__init__(namespace, name)
        self.all: list[Reign] = []
        self._name = f"{namespace}/{name}"
        self._with_endpoint: set[str] = set()
        self._word = word
        self._running: dict[int, Reign] = {}

    def current(self) -> Reign | None:
        """Return the latest reign, unless it has ended."""
        return next((one for one in self.all[-1:] if one.until_ms == math.inf), None)

    def has_endpoint(self, reign: Reign) -> bool:
        """Return whether a leader was elected through the Lease endpoint."""
        return reign.uid in self._with_endpoint

    def poll(self, timeout_s: float) -> None:
        """Wait for a leader's exit or the timeout, then read the new lines."""
        for ended in select.select(list(self._running), [], [], timeout_s)[0]:
            self._running.pop(ended).until_ms = boottime_ms()
            os.close(ended)
        for path, line in self.read():
            if (since := acquired_at(line)) is not None:
                self._begin(path, since)

    def close(self) -> None:
        """Close the logs, and stop waiting for processes."""
        super().close()
        for running in self._running:
            os.close(running)

    def _begin(self, path: Path, since: float) -> None:
        pod, uid = pod_of(path)
        if path.parent.with_name(SIDECAR).exists():
            self._with_endpoint.add(uid)
        age_ms = (time.time() - since) * 1000
        reign = Reign(self._name, pod, uid, term=0, since_ms=boottime_ms() - age_ms)
        pid = process_in(uid, self._word)
        try:
            if pid is None:
                raise ProcessLookupError
            self._running[pidfd.of(pid)] = reign
        except ProcessLookupError:
            reign.until_ms = boottime_ms()
        self.all.append(reign)


def pod_of(log: Path) -> tuple[str, str]:
    """Return the name and the UID of a log's pod."""
    _, name, uid = log.parents[1].name.split("_")
    return name, uid


@contextlib.contextmanager
def following(namespace: str, name: str = "*", word: str = "") -> Iterator[Follower]:
    """Follow the logs of pods during the block, by default of all pods in the namespace.

    If ``word`` identifies a client-go program, check its reigns afterwards.
    """
    reigns = Follower(namespace, name, word)
    with contextlib.closing(reigns), polling(reigns.poll):
        yield reigns
    if word:
        check_reigns(lambda: reigns.all)


@contextlib.contextmanager
def polling(poll: Callable[[float], None]) -> Iterator[None]:
    """Call ``poll`` in a thread during the block, and once after it. Its argument is how long it may wait."""
    done = threading.Event()

    def follow() -> None:
        while not done.is_set():
            poll(POLL_S)

    thread = threading.Thread(target=follow, name="logs of pods")
    thread.start()
    try:
        yield
        assert thread.is_alive(), "the logs were not followed to the end"
    finally:
        done.set()
        thread.join()
        poll(0)
