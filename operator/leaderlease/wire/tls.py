"""TLS 1.3 between members, and between clients and nodes.

Policy 1: every certificate that the CA has signed is trusted. A node with a CA verifies each certificate presented to
it. With ``require_client``, it refuses connections without one.
Policy 2: the connecting side also compares the DNS name that it dialled with the SAN (``tls_dial``). IP addresses are
not compared, because pods change theirs. A process that dials an address thus trusts every *server* certificate of the
CA, so client certificates carry only the extended key usage clientAuth.
Policy 3: keys are files without a password. ``reload`` rotates them, and affects only new connections.

``ssl`` is imported when it is used: a client without TLS does not pay for it.
"""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from leaderlease.errors import ConfigError
from leaderlease.parsing.files import read_text

if TYPE_CHECKING:
    import ssl

CERT_FLAG: Final = "--tls-cert"
KEY_FLAG: Final = "--tls-key"
CA_FLAG: Final = "--tls-ca"
Stamp = tuple[tuple[int, int, int], ...]
PEM_BYTES_MAX: Final = 1 << 20
"""One file of certificates or one key, in bytes."""
_BEGIN: Final = re.compile(rb"^-----BEGIN ", re.MULTILINE)


def server_context(cert: Path, key: Path, ca: Path | None, *, require_client: bool) -> "ssl.SSLContext":
    """Return the context of a listening port.

    Args:
        cert: PEM; the certificate of this node, then its intermediates.
        key: PEM, without a password.
        ca: PEM; verifies certificates of clients and peers. None does not request any.
        require_client: Refuse connections without a certificate. A certificate that a client sends is always verified.

    Raises:
        ConfigError: A file is missing or invalid, or the key belongs to another certificate.
    """
    import ssl

    if require_client and ca is None:
        raise ConfigError(f"{CA_FLAG} is not set: it is required to verify client certificates")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _harden(context)
    if ca is not None:
        _trust(context, ca)
        context.verify_mode = ssl.CERT_REQUIRED if require_client else ssl.CERT_OPTIONAL
    reload(context, cert, key)
    return context


def client_context(cert: Path | None, key: Path | None, ca: Path) -> "ssl.SSLContext":
    """Return the context of a connection that this process opens.

    Connect with ``tls_dial.dial_options``: the context compares names (policy 2).

    Args:
        cert: PEM; None presents no certificate, which only a server without ``require_client`` accepts.
        key: PEM, without a password; given exactly when ``cert`` is.
        ca: PEM; verifies the server. The system's trust store is never used.

    Raises:
        ConfigError: As ``server_context``, or only one of ``cert`` and ``key`` is given.
    """
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    _harden(context)
    _trust(context, ca)
    if cert is not None and key is not None:
        reload(context, cert, key)
    elif cert is not None:
        raise ConfigError(f"{KEY_FLAG} is not set, but {CERT_FLAG} {cert} needs its key")
    elif key is not None:
        raise ConfigError(f"{CERT_FLAG} is not set, but {KEY_FLAG} {key} needs its certificate")
    return context


def reload(context: "ssl.SSLContext", cert: Path, key: Path, ca: Path | None = None) -> None:
    """Use renewed files for every connection from now on; connections that exist are not touched.

    The files are tried on another context first, so that a half-written pair leaves the old one in use.

    Args:
        context: From ``server_context`` or ``client_context``.
        cert: As for those functions.
        key: As for those functions.
        ca: An additional CA to trust. Earlier CAs stay trusted until the process exits.

    Raises:
        ConfigError: As ``server_context``; try again when the files change.
    """
    import ssl

    trial = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    _load_pair(trial, cert, key)
    if ca is not None:
        _trust(trial, ca)
        _trust(context, ca)
    _load_pair(context, cert, key)


def trust(context: "ssl.SSLContext", ca: Path) -> None:
    """Also trust a renewed CA, for all future connections. Earlier CAs stay trusted.

    Raises:
        ConfigError: The file contains no valid certificate.
    """
    import ssl

    _trust(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), ca)
    _trust(context, ca)


def read_ca_bundle(ca: Path) -> str:
    """Return a CA file as plain PEM that every client accepts, even if it is indented, as when copied from YAML.

    Raises:
        ConfigError: The file cannot be read, or contains no certificate.
    """
    text = _read(CA_FLAG, ca, ("CERTIFICATE",), "certificate")
    return "".join(f"{line.strip()}\n" for line in text.encode("ascii", "ignore").decode().splitlines())


def stamp(files: Iterable[Path | None]) -> Stamp:
    """Return a value that changes whenever one of these files does, or appears or disappears.

    It combines inode, size and modification time, because the kubelet updates a volume by swapping a symbolic link.
    """
    stamps = []
    for path in files:
        try:
            found = path.stat() if path is not None else None
        except OSError:
            found = None
        stamps.append((found.st_ino, found.st_size, found.st_mtime_ns) if found is not None else (0, 0, 0))
    return tuple(stamps)


def _harden(context: "ssl.SSLContext") -> None:
    import ssl

    context.minimum_version = ssl.TLSVersion.TLSv1_3


def _read(flag: str, path: Path, marks: tuple[str, ...], what: str) -> str:
    """Return the text of a PEM file. OpenSSL's own errors name neither the file nor the problem."""
    text = read_text(path, flag, PEM_BYTES_MAX, "replace")
    if not any(f"-----BEGIN {mark}-----" in text for mark in marks):
        raise ConfigError(f"{flag} {path} must hold a {what} in PEM format")
    return text


def _trust(context: "ssl.SSLContext", ca: Path) -> None:
    import ssl

    try:
        context.load_verify_locations(cadata=read_ca_bundle(ca))
    except (ssl.SSLError, OSError) as error:
        raise ConfigError(f"{CA_FLAG} {ca} holds a damaged certificate: {_reason(error)}") from error


def _load_pair(context: "ssl.SSLContext", cert: Path, key: Path) -> None:
    import ssl

    _read(CERT_FLAG, cert, ("CERTIFICATE",), "certificate")
    kinds = ("PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY", "ENCRYPTED PRIVATE KEY")
    text = _read(KEY_FLAG, key, kinds, "private key")
    for flag, path in ((CERT_FLAG, cert), (KEY_FLAG, key)):
        if not _BEGIN.search(path.read_bytes()):
            raise ConfigError(
                f"{flag} {path} must start with -----BEGIN, without a byte-order mark or spaces: save it as plain "
                "ASCII text"
            )
    if "ENCRYPTED" in text:
        raise ConfigError(f"{KEY_FLAG} {key} is encrypted: use a key without a password")
    try:
        context.load_cert_chain(cert, key)
    except (ssl.SSLError, OSError) as error:
        if "MISMATCH" in _reason(error):
            sentence = f"{KEY_FLAG} {key} is not the key of the certificate in {CERT_FLAG} {cert}"
        elif _is_certificate(cert):
            sentence = f"{KEY_FLAG} {key} holds a damaged private key: {_reason(error)}"
        else:
            sentence = f"{CERT_FLAG} {cert} holds a damaged certificate: {_reason(error)}"
        raise ConfigError(sentence) from error


def _is_certificate(path: Path) -> bool:
    import ssl

    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_verify_locations(cafile=path)
    except (ssl.SSLError, OSError):
        return False
    return True


def _reason(error: OSError) -> str:
    """Return the reason of an error, from OpenSSL or the system."""
    return getattr(error, "reason", None) or error.strerror or str(error)
