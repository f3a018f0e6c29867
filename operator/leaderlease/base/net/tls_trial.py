"""Tests renewed certificates before use with in-memory handshakes, so that OpenSSL verifies them as a peer would.

- A certificate's key usage, validity period and chain are tested for each of its roles (server and client).
- A server certificate is tested against every DNS name that clients use for the server.
- A renewed certificate is rejected only if it fails a test that the current certificate passes. This keeps unusual
  setups working, and allows any certificate to replace an expired certificate.
"""

import contextlib
import ssl
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from leaderlease.base.net import tls
from leaderlease.base.net.pems import Pems

FLIGHTS: Final = 3
"""The number of exchanges needed to complete a handshake."""


class Trial(NamedTuple):
    """The parameters for a test handshake that validates a renewed certificate.

    Attributes:
        trusted: The CAs that the peer trusts, in PEM format. If empty, the certificate itself is trusted, so only its
            key usage and validity period are checked.
        trusted_before: The CAs against which the current certificate is tested.
        name: The host name that the client connects to, or an empty string if it connects by IP address.
    """

    is_server: bool
    trusted: str = ""
    trusted_before: str = ""
    name: str = ""


def plan_trials(*, serves: bool, dials: bool, names: Iterable[str], present: str, ever: str) -> Iterator[Trial]:
    """Yield the test handshakes for a renewed certificate.

    The tests that produce the clearest error messages come first.

    Args:
        present: The CAs currently in the CA file, which a process would trust after a restart.
        ever: All CAs that this process trusts, including those from earlier versions of the file.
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
    """Return an error message if the renewed certificate fails a test that the current certificate passes.

    Otherwise, return an empty string.
    """
    for trial in trials:
        failure = _failure(renewed, trial, trial.trusted)
        if failure and not _failure(in_use, trial, trial.trusted_before):
            role = f"the server {trial.name}" if trial.name else "a server" if trial.is_server else "a client"
            against = f" by {tls.CA_FLAG} {renewed.files[2]}" if trial.trusted else ""
            return f"{tls.CERT_FLAG} {renewed.files[0]} would not be accepted for {role}{against}: {failure}"
    return ""


def _failure(pems: Pems, trial: Trial, trusted: str) -> str:
    """Run a test handshake. Return why the peer rejected the certificate, or an empty string if it was accepted."""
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
        shake_hands(server, client, trial.name)
    except (ssl.SSLError, ValueError) as error:
        return getattr(error, "verify_message", "") or getattr(error, "reason", "") or str(error)
    return ""


def shake_hands(server: ssl.SSLContext, client: ssl.SSLContext, name: str) -> None:
    """Do a handshake in memory, and raise ``ssl.SSLError`` if either side rejects the other."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(down, up, server_hostname=name or None), server.wrap_bio(up, down, server_side=True)
    for end in ends * FLIGHTS:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
