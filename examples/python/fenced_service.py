"""An HTTP service that rejects writes of former leaders: python3 fenced_service.py [HOST:]PORT DATABASE.

The leader sends its term:  curl --noproxy '*' -X PUT -H "Lease-Term: $LEASE_TERM" --data 10 http://127.0.0.1:8080/
"""

import sqlite3
import sys
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CREATE = "CREATE TABLE IF NOT EXISTS till (id INTEGER PRIMARY KEY, amount TEXT, term BIGINT)"
WRITE = """INSERT INTO till VALUES (1, :amount, :term)
ON CONFLICT (id) DO UPDATE SET amount = :amount, term = :term WHERE till.term <= :term"""


class Handler(BaseHTTPRequestHandler):
    """One value, and the highest term under which it was written, changed in one step."""

    def handle(self) -> None:
        """Serve a client, which may die before it has the answer."""
        with suppress(ConnectionError):
            super().handle()

    def do_PUT(self) -> None:
        """Write, or answer 409 if a later leader has written, and 400 without a term."""
        term = self.headers.get("Lease-Term", "")
        amount = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        if not term.isdecimal():
            self.send_error(400, "header Lease-Term is missing")
            return
        with sqlite3.connect(sys.argv[2]) as store:
            store.execute(CREATE)
            is_written = store.execute(WRITE, {"amount": amount, "term": int(term)}).rowcount == 1
        store.close()
        if not is_written:
            self.send_error(409, "a later leader has written")
            return
        self.send_response(204)
        self.end_headers()

    def log_message(self, *unused: object, **named: object) -> None:
        """Print no line for each request."""


if __name__ == "__main__":
    host, _, port = sys.argv[1].rpartition(":")
    host = host or "127.0.0.1"
    server = ThreadingHTTPServer((host, int(port)), Handler)
    print(f"http://{host}:{server.server_port}", flush=True)
    server.serve_forever()
