"""Requests to the API server of the cluster, as its administrator."""

import http.client
import json
import ssl
from pathlib import Path
from typing import Any, Final

from cluster.layout import API_PORT, CONTROL_ADDRESS
from cluster.shell import ClusterError

REQUEST_TIMEOUT_S: Final = 10.0


class Api:
    """A client of the API server, with the certificates in the folder ``pki``."""

    def __init__(self, pki: Path) -> None:
        self._tls = ssl.create_default_context(cafile=pki / "ca.crt")
        self._tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Send a request and return the answer, decoded if it is JSON.

        Raises:
            ClusterError: The API server refused it or did not answer.
        """
        connection = http.client.HTTPSConnection(
            CONTROL_ADDRESS, API_PORT, timeout=REQUEST_TIMEOUT_S, context=self._tls
        )
        try:
            data = None if body is None else json.dumps(body)
            connection.request(method, path, data, {"Content-Type": "application/json"})
            answer = connection.getresponse()
            text = answer.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise ClusterError(f"{method} {path}: {error}") from None
        finally:
            connection.close()
        if answer.status >= http.client.MULTIPLE_CHOICES:
            raise ClusterError(f"{method} {path}: {answer.status} {text}")
        return json.loads(text) if answer.headers.get_content_type() == "application/json" else text

    def find(self, path: str) -> Any:
        """Return what a GET returns, or None if it fails."""
        try:
            return self.request("GET", path)
        except ClusterError:
            return None
