"""A standalone application for a pod that logs its work and serves requests only as the leader.

It starts a job only if the sidecar's file guarantees ``NEED_S`` of validity, and finishes the current job after
SIGTERM. ``/healthz`` then fails. With ``PORT=0`` it has no server, and with ``CLOSES_PORT`` it closes its port at
SIGTERM. It releases the lease only with ``RELEASES``, just before it exits.
"""

import http.server
import json
import os
import signal
import threading
import time
import urllib.request
from pathlib import Path

JOB_S = float(os.environ.get("JOB_S", "0.05"))
NEED_S = float(os.environ.get("NEED_S", JOB_S + 0.3))
JOBS = float(os.environ.get("JOBS", "inf"))
"""The number of jobs after which the application exits."""
START_S = float(os.environ.get("START_S", "0"))
RESTART_S = 600.0
"""How long a restarted container stays idle, so that a failover cannot be confused with a restart."""
POLL_S = float(os.environ.get("POLL_S", "0.02"))
PORT = int(os.environ.get("PORT", "8080"))
CLOSES_PORT = "CLOSES_PORT" in os.environ
RELEASES = "RELEASES" in os.environ
PROGRESS_S = 0.05
"""How often a job logs that it is still running, in case its process is killed."""
POD, UID = os.environ["POD_NAME"], os.environ["POD_UID"]
LOG = Path(os.environ["JOURNAL"]) / f"{UID}.work"

is_ending = False
server = None


def boottime_ms() -> float:
    """Read the clock that all pods on the test machine share."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


def term(need_s: float = 0.0) -> int:
    """Return the current term if this pod's lease is valid for another ``need_s`` seconds, or 0 otherwise."""
    try:
        state = json.loads(Path(os.environ["LEADERLEASE_FILE"]).read_text())
    except OSError, ValueError:
        return 0
    return (
        state["term"] if state["is_leader"] and boottime_ms() + need_s * 1000 < state["valid_until_boottime_ms"] else 0
    )


class Answer(http.server.BaseHTTPRequestHandler):
    """Responds with the name of the pod."""

    def do_GET(self) -> None:
        """Respond with status 200 or 503."""
        is_good = not is_ending if self.path == "/healthz" else term() > 0
        self.send_response(200 if is_good else 503)
        self.send_header("Content-Length", str(len(POD)))
        self.end_headers()
        self.wfile.write(POD.encode())

    def log_message(self, *_arguments: object) -> None:
        """Log nothing."""


class Server(http.server.ThreadingHTTPServer):
    """An HTTP server whose backlog is large enough for bursts of connections."""

    request_queue_size = 128


def serve() -> None:
    """Start the server in threads that block SIGTERM. Otherwise the handler might not run until the job finishes."""
    global server
    server = Server(("", PORT), Answer)
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    threading.Thread(target=server.serve_forever, args=(PROGRESS_S,), daemon=True).start()
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def end(*_: object) -> None:
    """Stop starting new jobs."""
    global is_ending
    is_ending = True
    if CLOSES_PORT and server is not None:
        server.shutdown()
        server.server_close()


def main() -> None:
    """Start the application and run jobs until SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    time.sleep(RESTART_S if LOG.exists() else START_S)
    signal.signal(signal.SIGTERM, end)
    with LOG.open("a", buffering=1) as log:
        if PORT:
            serve()
        done = 0
        while not is_ending and done < JOBS:
            if not (mine := term(NEED_S)):
                time.sleep(POLL_S)
                continue
            job = {"pod": POD, "uid": UID, "term": mine, "began_ms": boottime_ms()}
            log.write(json.dumps(job) + "\n")
            while (left_s := JOB_S - (boottime_ms() - job["began_ms"]) / 1000) > PROGRESS_S:
                time.sleep(PROGRESS_S)
                log.write(json.dumps({**job, "worked_ms": boottime_ms()}) + "\n")
            time.sleep(max(0.0, left_s))
            log.write(json.dumps({**job, "ended_ms": boottime_ms(), "led_to_the_end": term() == mine}) + "\n")
            done += 1
    LOG.with_suffix(".ended").write_text(str(boottime_ms()))
    if RELEASES:
        lease = f"{os.environ['LEADERLEASE_URL']}/v1/leases/app"
        with urllib.request.urlopen(lease) as answer:
            held = json.load(answer)["term"]
        urllib.request.urlopen(f"{lease}/release?term={held}", b"").close()


if __name__ == "__main__":
    main()
