"""CPU time of a singleton's probes, each run from the wrapper's copy as the kubelet would: ``make bench-probes``."""

import argparse
import os
import ssl
import subprocess
import sys
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import trustme
from checkouts import add_checkouts, environments
from commands import measure

from leaderlease.conventions import singleton
from leaderlease.run.singleton import export
from leaderlease.run.singleton.state import LEADER, STANDBY, State
from support.grpc_health import SERVING, HealthServer

TURNS = 40


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(200)
        self.end_headers()


def serve(*, has_tls: bool) -> str:
    """Answer requests until this process ends, and return the port."""
    server = HTTPServer(("127.0.0.1", 0), Handler)
    if has_tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        trustme.CA().issue_cert("localhost").configure_cert(context)
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return str(server.server_port)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    add_checkouts(parser)
    plain, secure = serve(has_tls=False), serve(has_tls=True)
    checks = {
        "exec": ["exec", "5", "true"],
        "tcp": ["tcp", "5", "", plain],
        "http": ["http", "5", "", plain, "/"],
        "http, by name": ["http", "5", "localhost", plain, "/"],
        "https": ["https", "5", "", secure, "/"],
        "grpc": ["grpc", "5", "", str(HealthServer("127.0.0.1", {"": SERVING}).port), ""],
    }
    with tempfile.TemporaryDirectory() as folder:
        copies = {}
        for number, (name, environment) in enumerate(environments(parser.parse_args().beside).items()):
            copies[name] = copy = Path(folder, str(number))
            subprocess.run([sys.executable, "-m", export.__name__, copy], env=environment, check=True)
        variables = {name: {"PATH": os.defpath, singleton.VARIABLE_ADDRESS: "127.0.0.1"} for name in copies}
        probes = {name: singleton.command(singleton.PROBE, str(copy)) for name, copy in copies.items()}
        pythons = {name: probe[:-1] for name, probe in probes.items()}
        measure({"Python alone": ["-c", ""]}, variables, TURNS, pythons)
        for role, tried in ((STANDBY, {"any": checks["http"]}), (LEADER, checks)):
            for probe in probes.values():
                State(probe[-1]).report(role)
            commands = {f"{role}, {title}": ["liveness", *check] for title, check in tried.items()}
            measure(commands, variables, TURNS, probes)


if __name__ == "__main__":
    main()
