"""A server behind a `leaderService`: python3 leader_only_server.py PORT [SERVICE]. Only the leader does the work.

When it is asked to step down, or gets SIGTERM, it finishes the requests in flight and releases the lease.
The Service needs a moment to follow, so a former leader passes requests on to SERVICE (host:port). Without SERVICE, or
if nobody leads, it answers 503. It also closes the connection, which would otherwise stay with this pod.
Injection sets LEADERLEASE_FILE and LEADERLEASE_URL.
"""

import contextlib
import http.client
import json
import os
import signal
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

FILE = Path(os.environ.get("LEADERLEASE_FILE", "/leaderlease/leader.json"))
SIDECAR = urlsplit(os.environ.get("LEADERLEASE_URL", "http://127.0.0.1:4040")).netloc
SERVICE = sys.argv[2] if len(sys.argv) > 2 else ""
FOLLOW_S = 3.0  # how long the Service may take to follow the lease
WORK_MS = 200  # how long the work of one request may take
POLL_S = 0.02

work = threading.Condition()
in_flight = 0
exit_at = float("inf")  # set by SIGTERM


def read_state() -> dict[str, Any]:
    """Return the sidecar's file; empty without one."""
    try:
        return dict(json.loads(FILE.read_text()))
    except (OSError, ValueError):
        return {}


def may_act() -> bool:
    """Return whether this pod may begin work: not without a file, close to the deadline, or after SIGTERM."""
    state = read_state()
    until_ms = state.get("valid_until_boottime_ms")
    in_time = until_ms is None or time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6 + WORK_MS < until_ms
    return bool(state.get("is_leader")) and in_time and exit_at == float("inf")


def work_as_leader() -> bytes | None:
    """Do the work of one request; None if this pod does not lead."""
    global in_flight
    with work:
        if not may_act():
            return None
        in_flight += 1
    try:
        return b"done\n"  # your work; send the term with each write
    finally:
        with work:
            in_flight -= 1
            work.notify_all()


def release_if_due() -> None:
    """Release a lease that this pod must give up, after the requests in flight. No work begins meanwhile."""
    state = read_state()
    if state.get("state") == "stepping_down" or (state.get("is_leader") and exit_at != float("inf")):
        with work:
            work.wait_for(lambda: in_flight == 0)
            ask(SIDECAR, "POST", f"/v1/leases/{state['lease']}/release?term={state['term']}")


def ask(address: str, method: str, path: str) -> bytes | None:
    """Send a request on a new connection; return the body, or None unless the status is 200."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=0.2)) as connection:
        try:
            connection.connect()
            connection.sock.settimeout(FOLLOW_S)
            connection.request(method, path, headers={"Passed-On": "true"})
            answer = connection.getresponse()
            return answer.read() if answer.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None


def pass_on(path: str) -> bytes | None:
    """Repeat a request until the Service routes it to a leader. That is safe only for idempotent requests."""
    give_up_at = time.monotonic() + FOLLOW_S
    while (body := ask(SERVICE, "GET", path)) is None and time.monotonic() < give_up_at:
        time.sleep(POLL_S)
    return body


class Handler(BaseHTTPRequestHandler):
    """One connection, which may bring many requests."""

    protocol_version = "HTTP/1.1"
    timeout = 60  # for idle connections

    def do_GET(self) -> None:
        """Answer the probe, do the leader's work, or pass the request on."""
        body = b"ok\n" if self.path == "/healthz" else work_as_leader()
        is_ours = body is not None
        if not is_ours and SERVICE and "Passed-On" not in self.headers:
            body = pass_on(self.path)
        self.send_response(503 if body is None else 200)
        if body is None:
            body = b"another pod leads: try again\n"
            self.send_header("Retry-After", "1")
        if not is_ours:
            self.send_header("Connection", "close")  # also makes this server close it
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingHTTPServer):
    """Accepts bursts of connections."""

    request_queue_size = 128


def on_sigterm(*_: object) -> None:
    """Begin no more work, and exit when the Service has followed."""
    global exit_at
    exit_at = min(exit_at, time.monotonic() + FOLLOW_S)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, on_sigterm)
    server = Server(("", int(sys.argv[1])), Handler)
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while time.monotonic() < exit_at:
        release_if_due()
        time.sleep(POLL_S)
