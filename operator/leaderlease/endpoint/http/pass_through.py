"""The directory that programs take for their service account, and the way to the API server behind it (L15, L16).

Programs find the endpoint through ``KUBERNETES_SERVICE_HOST``, because some ignore ``KUBECONFIG``.
"""

import contextlib
import logging
import os
import ssl
import stat
from pathlib import Path
from typing import Final, NoReturn

import h11

from leaderlease.base.atomic_write import write_atomically
from leaderlease.base.background.sighup import repeat
from leaderlease.base.background.worker import Worker
from leaderlease.base.net.pems import certificates_in
from leaderlease.base.net.tls import PEM_BYTES_MAX
from leaderlease.base.parsing.files import read_bytes
from leaderlease.conventions.endpoint import PATH_MOVED_ACCOUNT, PATH_SERVICE_ACCOUNT
from leaderlease.endpoint.http.certificate import OP_IGNORE_UNEXPECTED_EOF, load_or_issue
from leaderlease.endpoint.http.gate import Gate
from leaderlease.endpoint.http.peer import Peer
from leaderlease.endpoint.http.relay import relay
from leaderlease.endpoint.http.upstream import Upstream, read_address
from leaderlease.errors import ConfigError

VARIABLE_ACCOUNT: Final = "LEADERLEASE_SERVICE_ACCOUNT_DIR"
FILE_CA: Final = "ca.crt"
LINKS: Final = ("token", "namespace")
"""Linked even if the endpoint's service account lacks them, because another container's may have them."""
CHECK_S: Final = 5.0
"""How often the service account is read."""

log = logging.getLogger("leaderlease.endpoint")


class PassThrough:
    """Reads the environment, and prepares ``directory``.

    Args:
        host: The host that the endpoint listens on.

    Attributes:
        context: The TLS context of the endpoint's port.

    Raises:
        ConfigError: The API server's address or the cluster's CA is missing or invalid, or a directory cannot be used.
    """

    def __init__(self, directory: Path, state_dir: Path | None, host: str) -> None:
        address = read_address(os.environ)
        self.directory = directory.absolute()
        self._account = _find_account()
        ca = self._read_ca()
        self._ca: bytes | None = ca
        """The CA that is both trusted and published, or None while these may differ."""
        self.upstream = Upstream(*address, self._trusting(ca))
        self.context, self._own = load_or_issue(state_dir, host)
        self._trouble = ""
        try:
            self._prepare()
            self._publish(ca)
        except OSError as error:
            raise self._unwritable(error) from error

    async def run(self) -> NoReturn:
        """Keep the directory, and the CA that verifies the API server, up to date with the service account."""
        worker = Worker("cluster-ca")
        await repeat(lambda: self._check(worker), CHECK_S)

    async def relay(self, client: Peer, head: h11.Request, target: str, gate: Gate | None) -> None:
        """Pass one request to the API server. See ``relay.relay``."""
        await relay(self.upstream, client, head, target, gate)

    def _prepare(self) -> None:
        if not self.directory.is_dir():
            self.directory.mkdir(parents=True)
            self.directory.chmod(0o755)
        if self.directory.samefile(self._account):
            raise ConfigError(
                f"--pass-through {self.directory} is the directory of the service account itself; "
                f"use another directory, or set {VARIABLE_ACCOUNT} to the real service account"
            )
        found = self.directory.stat()
        if found.st_mode & stat.S_ISVTX and found.st_mode & stat.S_IWOTH and found.st_uid != os.geteuid():
            log.warning(
                "--pass-through %s has the sticky bit, so Linux may forbid other users to follow the link to the "
                "token; use a subdirectory",
                self.directory,
            )
        for name in LINKS:
            self._link(name)
        self._link_others()

    def _link_others(self) -> None:
        """Link the files that a platform adds, such as OpenShift's ``service-ca.crt``."""
        # The endpoint may be allowed to read the CA, but not to list its directory.
        with contextlib.suppress(PermissionError):
            for name in (path.name for path in self._account.iterdir()):
                # Names with two dots are the kubelet's versions of the volume.
                if name != FILE_CA and not name.startswith("..") and not (self.directory / name).exists():
                    self._link(name)

    def _link(self, name: str) -> None:
        # The kubelet replaces the files, so a copy would expire.
        fresh = self.directory / f".{name}.tmp"
        fresh.unlink(missing_ok=True)
        fresh.symlink_to(self._account / name)
        fresh.replace(self.directory / name)

    def _publish(self, ca: bytes) -> None:
        # A client that reads only the first certificate needs the endpoint's.
        write_atomically(self.directory / FILE_CA, self._own + ca, 0o644)

    async def _check(self, worker: Worker) -> None:
        try:
            await worker.call(self._follow)
            await worker.call(self._link_others)
        except (ConfigError, OSError) as error:
            if str(error) != self._trouble:
                log.warning("%s; trying again every %g s", error, CHECK_S)
            self._trouble = str(error)
        else:
            self._trouble = ""

    def _follow(self) -> None:
        ca = self._read_ca()
        if ca == self._ca:
            return
        self.upstream.context = self._trusting(ca)
        self._ca = None
        try:
            self._publish(ca)
        except OSError as error:
            raise self._unwritable(error) from error
        self._ca = ca
        log.info("loaded the cluster's new CA from %s", self._account / FILE_CA)

    def _read_ca(self) -> bytes:
        try:
            content = read_bytes(self._account / FILE_CA, "the cluster's CA", PEM_BYTES_MAX, waits=False)
        except ConfigError as error:
            raise ConfigError(
                f"{error}; --pass-through needs the pod's service account, or its directory in {VARIABLE_ACCOUNT}"
            ) from error
        return "".join(certificates_in(content)).encode()

    def _trusting(self, ca: bytes) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.set_alpn_protocols(["http/1.1"])
        # As in Go, the cluster's CA may be an intermediate one.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        # A body that ends with its connection is complete only if TLS says so.
        context.options &= ~OP_IGNORE_UNEXPECTED_EOF
        try:
            context.load_verify_locations(cadata=ca.decode())
        except (ssl.SSLError, ValueError) as error:
            raise ConfigError(
                f"the cluster's CA {self._account / FILE_CA} must contain certificates in PEM format"
            ) from error
        return context

    def _unwritable(self, error: OSError) -> ConfigError:
        return ConfigError(f"could not write to --pass-through {self.directory}: {error.strerror}")


def _find_account() -> Path:
    if named := os.environ.get(VARIABLE_ACCOUNT):
        return Path(named).absolute()
    return Path(PATH_MOVED_ACCOUNT if Path(PATH_MOVED_ACCOUNT).exists() else PATH_SERVICE_ACCOUNT)
