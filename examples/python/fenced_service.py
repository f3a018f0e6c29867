"""An HTTP service that rejects writes of former leaders: python3 fenced_service.py PORT DATABASE.

The leader sends its term:  curl -X PUT -H "Lease-Term: $LEASE_TERM" --data 10 http://127.0.0.1:8080/
"""

import sqlite3
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

CREATE = "CREATE TABLE IF NOT EXISTS till (id INTEGER PRIMARY KEY, amount TEXT, term BIGINT)"
WRITE = """INSERT INTO till VALUES (1, :amount, :term)
ON CONFLICT (id) DO UPDATE SET amount = :amount, term = :term WHERE till.term <= :term"""


class Handler(BaseHTTPRequestHandler):
    """One value, and the highest term under which it was written, changed in one step."""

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


if __name__ == "__main__":
    server = HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
