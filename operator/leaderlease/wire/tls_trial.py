"""Tries renewed certificates before they are used, with handshakes in memory. OpenSSL judges, as it would at a peer.

Rule 1: a certificate is tried in each role that it has, as a server and as a client: usage, validity times and chain.
Rule 2: a server's certificate is tried under each name by which the server is dialled.
Rule 3: only a trial that the certificate in use passes can refuse the renewed one. So unusual setups keep working, and
        an expired certificate is replaced by any other.
"""

import contextlib
import ssl
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from leaderlease.wire import tls
from leaderlease.wire.pems import Pems

FLIGHTS: Final = 3
"""Exchanges after which a handshake has ended."""


class Trial(NamedTuple):
    """One use of a certificate.

    Attributes:
        trusted: PEM; the CAs of the other side. Empty trusts the certificate itself, which leaves usage and times.
        trusted_before: The same for the certificate in use.
        name: The name that a client dials; empty if it dials an IP address.
    """

    is_server: bool
    trusted: str = ""
    trusted_before: str = ""
    name: str = ""


def plan_trials(*, serves: bool, dials: bool, names: Iterable[str], present: str, ever: str) -> Iterator[Trial]:
    """Return the trials of a renewed certificate, the one with the clearest failure first (rules 1 and 2).

    Args:
        present: The CAs in the file now, which a process trusts after a restart.
        ever: All CAs that this process trusts.
    """
    for is_server in [role for role, has_it in ((True, serves), (False, dials)) if has_it]:
        yield Trial(is_server)
        if present:
            # A client's file need not hold the CA of its own certificate. A node's file must.
            yield Trial(is_server, present, ever if serves else present)
            yield Trial(is_server, ever, ever)
    for name in names:
        yield Trial(True, name=name)


def why_worse(renewed: Pems, in_use: Pems, trials: Iterable[Trial]) -> str:
    """Return why the renewed certificate is worse than the one in use, or an empty string (rule 3)."""
    for trial in trials:
        failure = _failure(renewed, trial, trial.trusted)
        if failure and not _failure(in_use, trial, trial.trusted_before):
            role = f"the server {trial.name}" if trial.name else "a server" if trial.is_server else "a client"
            against = f" by {tls.CA_FLAG} {renewed.files[2]}" if trial.trusted else ""
            return f"{tls.CERT_FLAG} {renewed.files[0]} would not be accepted for {role}{against}: {failure}"
    return ""


def _failure(pems: Pems, trial: Trial, trusted: str) -> str:
    """Return why the other side of a handshake refuses this certificate, or an empty string."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = bool(trial.name)
    client.verify_mode = ssl.CERT_REQUIRED
    own, judge = (server, client) if trial.is_server else (client, server)
    own.verify_mode = ssl.CERT_NONE
    judge.verify_mode = ssl.CERT_REQUIRED
    for context in (server, client):
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        tls.load_pair(context, pems)
    if pems.ca:
        # OpenSSL completes the chain that it presents from its own CAs.
        own.load_verify_locations(cadata=pems.ca)
    if not trusted:
        judge.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        judge.load_verify_locations(cadata=trusted or pems.cert.decode("ascii", "ignore"))
        _shake_hands(server, client, trial.name)
    except (ssl.SSLError, ValueError) as error:
        return getattr(error, "verify_message", "") or getattr(error, "reason", "") or str(error)
    return ""


def _shake_hands(server: ssl.SSLContext, client: ssl.SSLContext, name: str) -> None:
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(down, up, server_hostname=name or None), server.wrap_bio(up, down, server_side=True)
    for end in ends * FLIGHTS:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
