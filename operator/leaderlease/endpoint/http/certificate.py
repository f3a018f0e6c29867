"""The endpoint's own key and certificate (L16).

A program reads ``ca.crt`` once, at its start. So the certificate must stay the same when the endpoint restarts.
"""

import contextlib
import logging
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple

from leaderlease.base.atomic_write import write_atomically
from leaderlease.base.net import tls
from leaderlease.base.net.pems import Pems, certificates_in
from leaderlease.base.net.tls_trial import shake_hands
from leaderlease.base.parsing.files import read_bytes
from leaderlease.errors import ConfigError

FILE_KEY: Final = "pass-through.pem"
"""Key and certificate in one file, so that they are replaced together."""
LOOPBACK_HOSTS: Final = ("127.0.0.1", "::1", "localhost")
ISSUE_MAX_S: Final = 60.0
OP_IGNORE_UNEXPECTED_EOF: Final[int] = getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
"""Missing before OpenSSL 3."""


log = logging.getLogger("leaderlease.endpoint")


class Own(NamedTuple):
    """The server's TLS context, and its certificate as PEM."""

    context: ssl.SSLContext
    certificate: bytes


def load_or_issue(state_dir: Path | None, host: str) -> Own:
    """Return the stored certificate if it works for ``host``, and otherwise a new one, which is then stored.

    Raises:
        ConfigError: The certificate cannot be made, or the state directory cannot be used.
    """
    if state_dir is None:
        log.warning("without --state-dir, each start has a new certificate, which running programs do not trust")
        return _load(_issue(host), host)
    path = state_dir / FILE_KEY
    try:
        if path.exists():
            stored = read_bytes(path, "--state-dir", tls.PEM_BYTES_MAX, waits=False)
            with contextlib.suppress(ConfigError, ssl.SSLError, ValueError):
                return _load(stored, host)
            log.warning(
                "replacing %s, which is damaged or not valid for %s now; restart the programs that have read ca.crt",
                path,
                host,
            )
        issued = _issue(host)
        state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomically(path, issued, 0o600)
    except OSError as error:
        raise ConfigError(f"could not store the endpoint's key in --state-dir {state_dir}: {error.strerror}") from error
    return _load(issued, host)


def _issue(host: str) -> bytes:
    program = Path(__file__).with_name("self_signed.py")
    command = [sys.executable, "-P", str(program), *dict.fromkeys((*LOOPBACK_HOSTS, host))]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=ISSUE_MAX_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ConfigError(f"could not make the certificate for --pass-through: {error}") from error
    if done.returncode:
        why = done.stderr.decode(errors="replace").strip().rpartition("\n")[2] or f"exit status {done.returncode}"
        raise ConfigError(f"could not make the certificate for --pass-through: {why}")
    return done.stdout


def _load(pair: bytes, host: str) -> Own:
    certificate = "".join(certificates_in(pair)).encode()
    if b"ENCRYPTED" in pair:
        raise ValueError("the key is encrypted")  # OpenSSL would ask for a password.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])
    context.num_tickets = 0
    # A request says itself where it ends, and a client that has half closed its connection still gets the answer.
    context.options |= ssl.OP_NO_RENEGOTIATION | OP_IGNORE_UNEXPECTED_EOF
    tls.load_pair(context, Pems((None, None, None), cert=certificate, key=pair))
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.load_verify_locations(cadata=certificate.decode("ascii"))
    shake_hands(context, trusting, host)
    return Own(context, certificate)
