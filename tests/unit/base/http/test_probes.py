"""The responses of ``/readyz`` (``base/http/probes.py``)."""

from leaderlease.base.http.messages import Request
from leaderlease.base.http.probes import Check, Verdict, readiness, required


def readyz(*, quorum, query):
    checks = [
        *required({"bootstrap": "ok", "quorum": quorum}),
        Check("disk", Verdict.WARNING, "slow"),
        Check("role", Verdict.NOTE, "standby"),
    ]
    response = readiness(Request(method="GET", path="/readyz", query=query, headers={}, body=b""), checks)
    return response.status, response.body.decode()


def test_readyz_returns_200_despite_warnings_and_notes():
    assert readyz(quorum="ok", query={}) == (200, "ok\n")


def test_readyz_lists_only_the_failed_checks_when_the_process_is_not_ready():
    assert readyz(quorum="lost", query={}) == (503, "quorum: lost\n")


def test_verbose_readyz_response_lists_every_check_with_a_status_symbol():
    lines = "[+] bootstrap: ok\n[-] quorum: lost\n[!] disk: slow\n[ ] role: standby\n"
    assert readyz(quorum="lost", query={"verbose": ""}) == (503, lines)
