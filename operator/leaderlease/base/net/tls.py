"""TLS 1.3 between members, and between clients and nodes.

- Every certificate signed by the CA is trusted. A node that has a CA verifies every certificate presented to it. With
  ``require_client``, the node rejects connections that present no certificate.
- The connecting side also checks the server's DNS name against the SAN (see ``tls_dial``). These contexts do not
  check IP addresses, because pod addresses change. A process that connects by IP address therefore trusts every
  *server* certificate from the CA, so client certificates have only the clientAuth extended key usage.
- Private keys are unencrypted files. The ``tls_reload`` module loads renewed files, for new connections only.
- Each file is read once and then loaded from memory, so the content cannot change between validation and use.

``ssl`` is imported lazily, so that clients without TLS avoid the import cost.
"""

import contextlib
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from leaderlease.base.net.pems import Files, Pems, certificates_in
from leaderlease.base.parsing.files import decode, read_bytes
from leaderlease.errors import ConfigError

if TYPE_CHECKING:
    import ssl

    from leaderlease.base.net.tls_context import RenewableContext

CERT_FLAG: Final = "--tls-cert"
KEY_FLAG: Final = "--tls-key"
CA_FLAG: Final = "--tls-ca"
Stamp = tuple[tuple[int, int, int], ...]
PEM_BYTES_MAX: Final = 1 << 20
"""Maximum size of a certificate file or key file, in bytes."""
_BEGIN: Final = re.compile(rb"^-----BEGIN ", re.MULTILINE)
_KEY_LABELS: Final = ("PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY", "ENCRYPTED PRIVATE KEY")
_CLOSE_ON_EXEC: Final = 1
_DESCRIPTORS: Final = Path("/proc/self/fd")


def server_context(cert: Path, key: Path, ca: Path | None, *, require_client: bool) -> RenewableContext:
    """Create a TLS context for accepting connections.

    Args:
        cert: A PEM file containing this node's certificate, followed by any intermediates.
        key: A PEM file containing the unencrypted private key.
        ca: A PEM file containing the CAs used to verify clients and peers. If None, client certificates are not
            requested.
        require_client: Whether to reject clients that present no certificate. A presented certificate is always
            verified.

    Raises:
        ConfigError: A file is missing or invalid, or the key does not match the certificate.
    """
    import ssl

    from leaderlease.base.net.tls_context import RenewableContext

    if require_client and ca is None:
        raise ConfigError(f"{CA_FLAG} is required to verify client certificates")
    context = RenewableContext(ssl.PROTOCOL_TLS_SERVER, read((cert, key, ca)))
    if ca is not None:
        context.verify_mode = ssl.CERT_REQUIRED if require_client else ssl.CERT_OPTIONAL
    context.sni_callback = context.note_name
    _load(context, context.pems)
    return context


def client_context(cert: Path | None, key: Path | None, ca: Path) -> RenewableContext:
    """Create a TLS context for outgoing connections.

    The context verifies host names, so use it through ``tls_dial.dial_options``.

    Args:
        cert: A PEM file containing the client certificate. If None, no certificate is presented, and servers that set
            ``require_client`` reject the connection.
        key: A PEM file containing the unencrypted private key. Must be given together with ``cert``.
        ca: A PEM file containing the CAs used to verify the server. The system trust store is never used.

    Raises:
        ConfigError: A file is missing or invalid, the key does not match the certificate, or only one of ``cert`` and
            ``key`` is given.
    """
    import ssl

    from leaderlease.base.net.tls_context import RenewableContext

    context = RenewableContext(ssl.PROTOCOL_TLS_CLIENT, read((cert, key, ca)))
    _load(context, context.pems)
    if cert is not None and key is None:
        raise ConfigError(f"{CERT_FLAG} {cert} requires {KEY_FLAG}")
    if cert is None and key is not None:
        raise ConfigError(f"{KEY_FLAG} {key} requires {CERT_FLAG}")
    return context


def renew(contexts: Iterable[RenewableContext], pems: Pems) -> None:
    """Switch the TLS contexts to the certificates in ``pems``. Existing connections are unaffected.

    Raises:
        ConfigError: The certificates or key are invalid or do not match. In this case, no context is changed.
    """
    import ssl

    pairs = [(context, ssl.SSLContext(context.protocol)) for context in contexts]
    for context, renewed in pairs:
        renewed.verify_mode = context.verify_mode
        if context.is_server:
            renewed.sni_callback = context.note_name
        _load(renewed, pems)
    for context, renewed in pairs:
        context.renewed = renewed
        context.pems = pems


def read(files: Files, *, waits: bool = True) -> Pems:
    """Read the TLS files. The certificate and the key are read only if both are configured.

    Args:
        waits: Whether to wait for a writer if a file is a FIFO.

    Raises:
        ConfigError: A file cannot be read or is not in PEM format.
    """
    cert, key, ca = files
    bundle = read_ca_bundle(ca, waits=waits) if ca is not None else ""
    if cert is None or key is None:
        return Pems(files, ca=bundle)
    chain, _ = _read(flag=CERT_FLAG, path=cert, labels=("CERTIFICATE",), what="certificate", waits=waits)
    secret, text = _read(flag=KEY_FLAG, path=key, labels=_KEY_LABELS, what="private key", waits=waits)
    for flag, path, content in ((CERT_FLAG, cert, chain), (KEY_FLAG, key, secret)):
        if not _BEGIN.search(content):
            raise ConfigError(
                f"{flag} {path} must start with '-----BEGIN', with no leading byte-order mark or spaces; save the "
                "file as plain ASCII text"
            )
    if "ENCRYPTED" in text:
        raise ConfigError(f"{KEY_FLAG} {key} is encrypted; use a key without a password")
    return Pems(files=files, cert=chain, key=secret, ca=bundle)


def read_ca_bundle(ca: Path, *, waits: bool = True) -> str:
    """Read a CA file, and return only its certificates. The result is safe to publish, even if the file has a key.

    Raises:
        ConfigError: The file cannot be read, or contains no certificate.
    """
    _, text = _read(flag=CA_FLAG, path=ca, labels=("CERTIFICATE",), what="certificate", waits=waits)
    if not (bundle := "".join(certificates_in(text))):
        raise ConfigError(f"{CA_FLAG} {ca} must contain a certificate in PEM format")
    return bundle


def check_ca_bundle(ca: Path | None, bundle: str) -> None:
    """Check that OpenSSL can load the contents of a CA certificate file.

    Raises:
        ConfigError: The file contains a corrupt certificate.
    """
    import ssl

    _load(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), Pems((None, None, ca), ca=bundle))


def stamp(files: Iterable[Path | None]) -> Stamp:
    """Return a fingerprint that changes whenever one of the files is modified, created or removed.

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


def load_pair(context: ssl.SSLContext, pems: Pems) -> None:
    """Load the certificate and private key from ``pems`` into a TLS context.

    Raises:
        ConfigError: The certificate or key is corrupt, or the key does not match the certificate.
    """
    import ssl

    cert, key, _ = pems.files
    try:
        with _as_file(pems.cert) as chain, _as_file(pems.key) as secret:
            context.load_cert_chain(chain, secret)
    except ssl.SSLError as error:
        if "MISMATCH" in _reason(error) or "NO_CERTIFICATE_ASSIGNED" in _reason(error):
            sentence = f"{KEY_FLAG} {key} is not the key of the certificate in {CERT_FLAG} {cert}"
        elif _is_certificate(pems.cert):
            sentence = f"{KEY_FLAG} {key} contains a damaged private key: {_reason(error)}"
        else:
            sentence = f"{CERT_FLAG} {cert} contains a damaged certificate: {_reason(error)}"
        raise ConfigError(sentence) from error
    except OSError as error:
        raise ConfigError(f"could not load {CERT_FLAG} {cert}: {_reason(error)}") from error


def _load(context: ssl.SSLContext, pems: Pems) -> None:
    import ssl

    from leaderlease.base.net.tls_context import set_setting

    set_setting(context, "minimum_version", ssl.TLSVersion.TLSv1_3)
    if context.protocol == ssl.PROTOCOL_TLS_SERVER:
        # No client resumes a session, so tickets would only cost time in each handshake.
        context.num_tickets = 0
    if pems.ca:
        try:
            context.load_verify_locations(cadata=pems.ca)
        except (ssl.SSLError, OSError) as error:
            raise ConfigError(
                f"{CA_FLAG} {pems.files[2]} contains a malformed certificate: {_reason(error)}"
            ) from error
    if pems.cert:
        load_pair(context, pems)


def _read(flag: str, path: Path, labels: tuple[str, ...], what: str, *, waits: bool) -> tuple[bytes, str]:
    """Read a PEM file, check that it contains the expected block type, and return its bytes and decoded text.

    The check is done here because OpenSSL's errors identify neither the file nor the problem.
    """
    content = read_bytes(path, flag, PEM_BYTES_MAX, waits=waits)
    text = decode(content, what=f"{flag} {path}", most=PEM_BYTES_MAX, errors="replace")
    if not any(f"-----BEGIN {label}-----" in text for label in labels):
        raise ConfigError(f"{flag} {path} must contain a {what} in PEM format")
    return content, text


@contextlib.contextmanager
def _as_file(content: bytes) -> Iterator[Path]:
    """Yield the path to a temporary file containing ``content``, because ``ssl`` loads keys only from files.

    On Linux, the file exists only in memory.
    """
    if _DESCRIPTORS.is_dir() and (descriptor := _file_in_memory()) >= 0:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            yield _DESCRIPTORS / str(descriptor)
        return
    import tempfile

    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "pem")
        path.write_bytes(content)
        yield path


def _file_in_memory() -> int:
    """Create an in-memory file and return its descriptor, or -1 if the file cannot be created."""
    with contextlib.suppress(AttributeError, OSError):
        return os.memfd_create("pem")
    with contextlib.suppress(AttributeError, ImportError, OSError):
        # Pythons that were built for an old C library, such as conda's, lack that function.
        import ctypes

        return int(ctypes.CDLL(None).memfd_create(b"pem", _CLOSE_ON_EXEC))
    return -1


def _is_certificate(content: bytes) -> bool:
    import ssl

    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_verify_locations(cadata=content.decode("ascii", "ignore"))
    except ssl.SSLError, OSError:
        return False
    return True


def _reason(error: OSError) -> str:
    """Return OpenSSL's or the operating system's description of an error."""
    return getattr(error, "reason", None) or error.strerror or str(error)
