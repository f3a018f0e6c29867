"""A request that can only fail is sent once, and its error has the sidecar's sentence."""

from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from integration.clients.lab import Lab
from support.tables import first_in_ci

CASES = [
    ("job", {"schedule": "61 2 * * *", "timezone": "UTC"}, ["schedule", "61 2 * * *"]),
    ("job", {"schedule": "30 2 * * *"}, ["timezone"]),
    ("job", {"schedule": "1s", "name": "other/report"}, ["other", "--locks"]),
    ("leader", {"name": "other"}, ["--locks"]),
    ("who", {"name": "other"}, ["--locks"]),
    ("shards", {"name": "other"}, ["other", "--shards"]),
    ("shards", {"name": ""}, ["--shards"]),
    ("lock", {"name": "other/a"}, ["other", "--locks"]),
    ("lock", {"name": ""}, ["name"]),
    ("lock", {"name": "x" * 5000}, ["body"]),
    ("slot", {"limit": 0}, ["limit", "0"]),
    ("slot", {"limit": 257}, ["limit", "257"]),
]


@pytest.mark.parametrize(("use", "arguments", "words"), first_in_ci(CASES))
def test_refusal_ends_the_call_with_the_sentence_of_the_sidecar(lab: Lab, use, arguments, words) -> None:
    lab.declare(keys=True)
    relay = lab.relay(lab.sidecar(kind="locks"))
    result = lab.start(relay, use, **arguments).result()
    assert (result["error"], len(relay.paths)) == ("refused", 1)
    assert [word for word in words if word not in result["text"]] == []


@pytest.mark.slow
def test_lock_of_a_set_that_is_not_declared_is_refused(lab: Lab) -> None:
    result = lab.start(lab.sidecar(kind="locks"), "lock").result()
    assert (result["error"], lab.full_name in result["text"]) == ("refused", True)


@pytest.mark.slow
@pytest.mark.parametrize("address", ["localhost:4040", "127.0.0.1:4040", "http://"])
def test_address_that_is_not_a_url_is_refused(lab: Lab, address: str) -> None:
    result = lab.start(address, "leader").result()
    assert (result["error"], "LEADERLEASE_URL" in result["text"], address in result["text"]) == ("refused", True, True)


class Stranger(BaseHTTPRequestHandler):
    """Another service on the sidecar's port."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(self.server.status)
        self.end_headers()
        self.wfile.write(b'{"message": "hello"}')


@pytest.mark.parametrize(("use", "status"), first_in_ci([("lock", 200), ("lock", 404), ("leader", 200), ("job", 404)]))
def test_answer_of_another_server_starts_no_work(lab: Lab, use: str, status: int) -> None:
    with HTTPServer(("127.0.0.1", 0), Stranger) as server:
        server.status = status
        Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            driver = lab.start(f"http://127.0.0.1:{server.server_port}", use, schedule="1s")
            result = driver.result()
        finally:
            server.shutdown()
    assert (result["error"], "LEADERLEASE_URL" in result["text"], driver.events("start")) == ("refused", True, [])
