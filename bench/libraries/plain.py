"""The quickest leader with plain HTTP: it follows the sidecar's events, asks for its deadline, and releases at once."""

import json
import os
from http.client import HTTPConnection
from typing import Any

ADDRESS = os.environ["LEADERLEASE_URL"].removeprefix("http://")
events, requests = HTTPConnection(ADDRESS), HTTPConnection(ADDRESS)


def ask(method: str, path: str) -> Any:
    """Send a request over the open connection."""
    requests.request(method, path)
    return json.load(requests.getresponse())


events.request("GET", "/v1/events")
term = 0
for line in events.getresponse():
    if line.startswith(b"data: "):
        status = json.loads(line.removeprefix(b"data: "))
        if status["state"] == "stepping_down":
            ask("POST", f"/v1/leases/{status['lease']}/release?term={status['term']}")
        elif status["is_leader"] and status["term"] != term and ask("GET", "/")["is_leader"]:
            term = status["term"]
            print("start", flush=True)
