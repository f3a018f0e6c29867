"""Runs operator replicas as real processes, and reads their write requests from the audit log."""

import os
import sys
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from support import messages as said
from support.apiserver import ApiServer
from support.program import Program, free_ports
from support.releases import CURRENT, Code

READS = ("get", "list", "watch")


class Replica(Program):
    """One operator process. It authenticates to the API server as ``user``, unless a kubeconfig is given."""

    def __init__(
        self,
        api: ApiServer,
        home: Path,
        name: str,
        options: Sequence[str],
        kubeconfig: Path | None = None,
        code: Code = CURRENT,
    ) -> None:
        super().__init__(name, home / f"{name}.log")
        self.user = f"operator-{name}"
        (self._port,) = free_ports(1)
        kubeconfig = kubeconfig or api.write_kubeconfig(home / f"{name}.kubeconfig", self.user, "system:masters")
        command = [
            *(sys.executable, "-m", "leaderlease", "operator", "--identity", name, "--kubeconfig", str(kubeconfig)),
            *("--listen-http", f"127.0.0.1:{self._port}", *options),
        ]
        self.launch(command, {**os.environ, "KUBECONFIG": "", "PYTHONPATH": str(code.package.parent)})

    def http(self, path: str) -> str:
        """Return the body of an HTTP GET, even for an error status, or an empty string if the request fails."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self._port}{path}", timeout=5) as answer:
                return str(answer.read().decode())
        except urllib.error.HTTPError as error:
            with error:
                return str(error.read().decode())
        except OSError:
            return ""

    @property
    def is_active(self) -> bool:
        """Whether the replica reports that it is the active one."""
        return f"role: {said.WRITES}" in self.http("/readyz?verbose")

    def count(self, metric: str, label: str = "") -> float:
        """Return the sum of all series of ``metric`` whose labels contain the text ``label``."""
        lines = (line for line in self.http("/metrics").splitlines() if line.startswith(f"{metric}{{"))
        return sum(float(line.split()[-1]) for line in lines if label in line)

    def writes(self, api: ApiServer, since: int = 0) -> list[tuple[str, str, int]]:
        """Return the replica's write requests, from position ``since`` of the audit log."""
        return [
            (entry["verb"], _object_uri(entry), entry["responseStatus"]["code"])
            for entry in api.audit(since)
            if entry["user"]["username"] == self.user and entry["verb"] not in READS
        ]


def _object_uri(entry: dict[str, Any]) -> str:
    """Return the URI of a request. For a POST to a collection, it also has the name of the new object."""
    path, mark, query = entry["requestURI"].partition("?")
    target = entry.get("objectRef") or {}
    if target.get("name") and path.endswith(f"/{target['resource']}") and entry["verb"] == "create":
        path += f"/{target['name']}"
    return path + mark + query


def condition(body: dict[str, Any] | None, kind: str) -> tuple[str, str]:
    """Return the status and reason of a condition, or two empty strings if the condition is absent."""
    conditions = ((body or {}).get("status") or {}).get("conditions") or ()
    return next(((c["status"], c["reason"]) for c in conditions if c["type"] == kind), ("", ""))
