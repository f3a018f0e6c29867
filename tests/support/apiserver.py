"""Runs a real kube-apiserver and etcd on loopback, for tests that need the Kubernetes API but no running pods."""

import base64
import contextlib
import json
import os
import shutil
import ssl
import urllib.error
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import trustme
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from support.program import Program, free_ports
from support.waiting import until

READY_TIMEOUT_S = 90.0
AUDIT_MB_MAX = 10_000
"""More than a session writes. By default, the API server begins a new audit log after 100 MB."""
ASSETS_VARIABLE = "KUBEBUILDER_ASSETS"
APPLY = "application/apply-patch+yaml"
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


def binary(name: str) -> str | None:
    """Return the path of a control plane binary, searching KUBEBUILDER_ASSETS first and then PATH."""
    folder = os.environ.get(ASSETS_VARIABLE)
    return shutil.which(name, path=folder) if folder else shutil.which(name)


class ApiError(Exception):
    """A request that did not get a 2xx response.

    Attributes:
        status: The HTTP status code, or 0 if there was no response.
        message: The API server's error message.
    """

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")
        self.status = status
        self.message = message


class ApiServer:
    """A control plane (etcd and kube-apiserver) that stores its data, certificates and audit log in ``home``."""

    def __init__(self, home: Path, services: str = "10.96.0.0/16", *, mounts_accounts: bool = False) -> None:
        self._mounts_accounts = mounts_accounts
        self.home = home
        self._services = services
        self.audit_log = home / "audit.log"
        self.kubeconfig = home / "kubeconfig"
        self._etcd_port, self._etcd_peer_port, self._port = free_ports(3)
        self.processes: dict[str, Program] = {}
        self._authority = trustme.CA()
        self._write_files()
        tls = ssl.create_default_context(cafile=str(home / "ca.crt"))
        tls.load_cert_chain(home / "admin.pem")
        # urlopen() would search the environment for proxies, which fails if another thread removes a variable.
        handlers = (urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
        self._opener = urllib.request.build_opener(*handlers)

    @property
    def url(self) -> str:
        """The base URL of the API server."""
        return f"https://127.0.0.1:{self._port}"

    @property
    def is_running(self) -> bool:
        """Whether the API server process is running."""
        process = self.processes.get("kube-apiserver")
        return process is not None and process.is_running

    @property
    def version(self) -> tuple[int, int]:
        """Major and minor version of the API server."""
        found = self.get("/version")
        return int(found["major"]), int(found["minor"])

    def start(self) -> None:
        """Start etcd and the API server, and wait until the API server is ready."""
        self._run(
            "etcd",
            *("--data-dir", str(self.home / "etcd"), "--unsafe-no-fsync", "--log-level", "error"),
            *("--listen-client-urls", f"http://127.0.0.1:{self._etcd_port}"),
            *("--advertise-client-urls", f"http://127.0.0.1:{self._etcd_port}"),
            *("--listen-peer-urls", f"http://127.0.0.1:{self._etcd_peer_port}"),
            *("--initial-advertise-peer-urls", f"http://127.0.0.1:{self._etcd_peer_port}"),
            *("--initial-cluster", f"default=http://127.0.0.1:{self._etcd_peer_port}"),
        )
        self.start_api()

    def start_api(self, etcd: Sequence[str] = (), *, is_audited: bool = True, options: Sequence[str] = ()) -> None:
        """Start the API server and wait until it is ready. If ``etcd`` is given, use the etcd at those URLs."""
        home = self.home
        audit = (f"--audit-policy-file={home}/audit-policy.json", f"--audit-log-path={self.audit_log}")
        self._run(
            "kube-apiserver",
            "--etcd-servers=" + (",".join(etcd) or f"http://127.0.0.1:{self._etcd_port}"),
            *("--bind-address=127.0.0.1", f"--secure-port={self._port}"),
            f"--service-cluster-ip-range={self._services}",
            f"--client-ca-file={home}/ca.crt",
            f"--tls-cert-file={home}/server.crt",
            *(f"--tls-private-key-file={home}/server.key", f"--cert-dir={home}", "--authorization-mode=RBAC"),
            f"--service-account-key-file={home}/sa.key",
            f"--service-account-signing-key-file={home}/sa.key",
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
            "--enable-aggregator-routing",  # a webhook without endpoints fails at once; nothing dials a ClusterIP
            # No controller creates service accounts here, so only a test that creates them can use the plugin.
            *(() if self._mounts_accounts else ("--disable-admission-plugins=ServiceAccount",)),
            *(audit if is_audited else ()),
            f"--audit-log-maxsize={AUDIT_MB_MAX}",
            *("--audit-log-mode=blocking", "--endpoint-reconciler-type=none"),
            *options,
        )
        until("the API server is ready", self._is_ready, READY_TIMEOUT_S)

    def kill_api(self) -> None:
        """Kill the API server. etcd keeps its data."""
        self._end("kube-apiserver")

    def compact(self) -> None:
        """Compact all old revisions in etcd. The API server keeps its cache until it restarts."""
        revision = self._ask_etcd("kv/range", {"key": base64.b64encode(b"none").decode()})["header"]["revision"]
        self._ask_etcd("kv/compaction", {"revision": revision, "physical": True})

    def stop(self) -> None:
        """Stop the API server and etcd."""
        for name in list(self.processes):
            self._end(name)

    def log_tail(self, name: str, lines: int = 20) -> str:
        """Return the last lines of the named process's log."""
        return self.processes[name].tail(lines)

    # --- requests --------------------------------------------------------------------------------------------

    def request(
        self, method: str, path: str, body: Any = None, *, content: str = "application/json", accept: str = ""
    ) -> Any:
        """Send one request as an administrator and return the decoded response.

        Raises:
            ApiError: There was no 2xx response.
        """
        headers = {"Content-Type": content, "Accept": accept or "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        try:
            with self._opener.open(request, timeout=30) as answer:
                raw = answer.read()
                return json.loads(raw) if answer.headers.get_content_type() == "application/json" else raw.decode()
        except urllib.error.HTTPError as error:
            with error:
                text = error.read().decode(errors="replace")
            with contextlib.suppress(ValueError, KeyError, TypeError):
                text = json.loads(text)["message"]
            raise ApiError(error.code, text) from None
        except OSError as error:
            raise ApiError(0, str(error)) from None

    def get(self, path: str) -> Any:
        """Return the object at ``path``, or None if it does not exist."""
        try:
            return self.request("GET", path)
        except ApiError as error:
            if error.status == 404:
                return None
            raise

    def apply(self, body: Mapping[str, Any], path: str, manager: str = "test") -> Any:
        """Apply an object with server-side apply. ``path`` is the path of its collection."""
        name = body["metadata"]["name"]
        return self.request("PATCH", f"{path}/{name}?fieldManager={manager}&force=true", dict(body), content=APPLY)

    def audit_end(self) -> int:
        """Return the position of the audit log's end, for ``since``."""
        return self.audit_log.stat().st_size

    def audit(self, since: int = 0) -> list[dict[str, Any]]:
        """Return the audit log entries of the requests that were completed after the position ``since``.

        Parsing the whole log of a session takes seconds, in which the clients of this process may not renew.
        """
        with self.audit_log.open("rb") as lines:
            if since:
                lines.seek(since - 1)
                lines.readline()  # the position may lie in an entry that was being written
            entries = [json.loads(line) for line in lines.read().split(b"\n")[:-1]]
        return [entry for entry in entries if entry["stage"] == "ResponseComplete"]

    # --- inside ----------------------------------------------------------------------------------------------

    def _ask_etcd(self, path: str, body: Mapping[str, Any]) -> Any:
        url = f"http://127.0.0.1:{self._etcd_port}/v3/{path}"
        with urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode()), timeout=10) as answer:
            return json.loads(answer.read())

    def _is_ready(self) -> bool:
        assert self.is_running, f"the API server did not start:\n{self.log_tail('kube-apiserver')}"
        try:
            return bool(self.request("GET", "/readyz") == "ok")
        except ApiError:
            return False

    def _run(self, name: str, *arguments: str) -> None:
        path = binary(name)
        assert path is not None, f"{name} is neither in ${ASSETS_VARIABLE} nor on PATH"
        self.processes[name] = Program(name, self.home / f"{name}.log")
        self.processes[name].launch([path, *arguments])

    def _end(self, name: str) -> None:
        process = self.processes.pop(name, None)
        if process is not None:
            process.kill()

    def _write_files(self) -> None:
        home = self.home
        self._authority.cert_pem.write_to_path(home / "ca.crt")
        server = self._authority.issue_cert("127.0.0.1", "localhost")
        server.private_key_pem.write_to_path(home / "server.key")
        for blob in server.cert_chain_pems:
            blob.write_to_path(home / "server.crt", append=True)
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        (home / "sa.key").write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.TraditionalOpenSSL,
                serialization.NoEncryption(),
            )
        )
        policy = {
            "apiVersion": "audit.k8s.io/v1",
            "kind": "Policy",
            "omitStages": ["RequestReceived"],
            # Omit the tests' own polling. It would dominate the log, which some tests read repeatedly.
            "rules": [{"level": "None", "users": ["admin"], "verbs": ["get"]}, {"level": "Metadata"}],
        }
        (home / "audit-policy.json").write_text(json.dumps(policy))
        self.write_kubeconfig(self.kubeconfig, "admin", "system:masters")

    def write_kubeconfig(self, path: Path, user: str, group: str = "") -> Path:
        """Write a kubeconfig for ``user``, and save the client certificate next to it as ``USER.pem``."""
        certificate = self._authority.issue_cert(
            f"{user}@example.com", common_name=user, organization_name=group or None
        )
        pem = path.parent / f"{user}.pem"
        certificate.private_key_and_cert_chain_pem.write_to_path(pem)
        data = base64.b64encode(pem.read_bytes()).decode()
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [
                {"name": "test", "cluster": {"server": self.url, "certificate-authority": str(self.home / "ca.crt")}}
            ],
            "users": [{"name": user, "user": {"client-certificate-data": data, "client-key-data": data}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": user}}],
        }
        path.write_text(json.dumps(config))
        return path
