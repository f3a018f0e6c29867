"""Kubeconfig files for tests that need no real API server."""

from pathlib import Path
from typing import Any

import yaml


def kubeconfig(path: Path, cluster: Any = None, user: Any = None) -> str:
    """Write a kubeconfig, and return its path."""
    clusters = [{"name": "one", "cluster": {"server": "https://127.0.0.1:1", **(cluster or {})}}]
    users = [{"name": "me", "user": {"token": "t"} if user is None else user}]
    contexts = [{"name": "one", "context": {"cluster": "one", "user": "me"}}]
    body = {"apiVersion": "v1", "kind": "Config", "current-context": "one"}
    path.write_text(yaml.safe_dump({**body, "clusters": clusters, "users": users, "contexts": contexts}))
    return str(path)
