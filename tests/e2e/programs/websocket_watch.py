"""Watches the ConfigMaps of the pod's namespace over a WebSocket, with in-cluster configuration.

Prints the answer's status line, then the type and name of each event, until the ConfigMap in the argument appears.
"""

import base64
import json
import os
import socket
import ssl
import sys
from pathlib import Path

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TIMEOUT_S = 60
LENGTH_BYTES = {126: 2, 127: 8}

host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
tls = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
with tls.wrap_socket(socket.create_connection((host, port), TIMEOUT_S), server_hostname=host) as connection:
    # Without a resourceVersion, the API server ends the watch with an error if its cache lags etcd for 3 s.
    path = f"/api/v1/namespaces/{(ACCOUNT / 'namespace').read_text()}/configmaps?watch=true&resourceVersion=0"
    request = (
        f"GET {path} HTTP/1.1",
        f"Host: {host}:{port}",
        f"Origin: https://{host}:{port}",
        f"Authorization: Bearer {(ACCOUNT / 'token').read_text()}",
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        f"Sec-WebSocket-Key: {base64.b64encode(os.urandom(16)).decode()}",
    )
    connection.sendall("\r\n".join((*request, "", "")).encode())
    answer = connection.makefile("rb")
    status = answer.readline().decode().strip()
    print(f"{host} {status}", flush=True)
    while answer.readline().strip():
        pass
    name = ""
    while " 101 " in status and name != sys.argv[1]:
        length = answer.read(2)[1]
        if length in LENGTH_BYTES:
            length = int.from_bytes(answer.read(LENGTH_BYTES[length]))
        event = json.loads(answer.read(length))
        assert event["type"] != "ERROR", event
        name = event["object"]["metadata"]["name"]
        print(event["type"], name, flush=True)
