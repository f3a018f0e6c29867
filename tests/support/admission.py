"""An admission webhook for a real API server that rejects, mutates or stalls the operator's writes."""

import base64
import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import trustme

from support.apiserver import ApiServer
from support.waiting import until

CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
REFUSAL = "the platform team forbids this"
HOLD_MAX_S = 30

Request = dict[str, Any]
Policy = Callable[[Request], dict[str, Any]]
"""Returns the fields of an admission response other than its uid."""


def resource_of(request: Request) -> str:
    """Return the resource of a request in RBAC notation, such as ``pods/eviction``."""
    return "/".join(filter(None, (request["resource"]["resource"], request.get("subResource"))))


def refuse(request: Request) -> dict[str, Any]:
    """Deny the request, as Kyverno or Gatekeeper would."""
    return {"allowed": False, "status": {"code": 403, "message": REFUSAL}}


def change(*operations: dict[str, Any]) -> Policy:
    """Return a policy that applies a JSON patch."""
    patch = base64.b64encode(json.dumps(operations).encode()).decode()
    return lambda request: {"allowed": True, "patchType": "JSONPatch", "patch": patch}


class Admission:
    """A test admission webhook that intercepts only writes by users whose names start with ``operator-``."""

    def __init__(self, api: ApiServer) -> None:
        self._api = api
        self._rules: list[tuple[Callable[[Request], bool], Policy, list[Request]]] = []
        self._is_called = threading.Event()
        self._authority = trustme.CA()
        admission = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def do_POST(self) -> None:
                review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                request = review.pop("request")
                body = json.dumps({**review, "response": {"uid": request["uid"], **admission.decide(request)}}).encode()
                self.send_response(200)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: Any) -> None:
                """Suppress request logging."""

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        self._authority.issue_cert("127.0.0.1").configure_cert(context)
        self._server.socket = context.wrap_socket(self._server.socket, server_side=True, do_handshake_on_connect=False)

    def __enter__(self) -> Admission:
        threading.Thread(target=self._server.serve_forever, daemon=True).start()
        everything = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"], "operations": ["*"]}
        wanted = "request.userInfo.username.startsWith('operator-') || (has(request.dryRun) && request.dryRun)"
        webhook = {
            "name": "policy.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": HOLD_MAX_S,
            "rules": [everything],
            "matchConditions": [{"name": "operator", "expression": wanted}],
            "clientConfig": {
                "url": f"https://127.0.0.1:{self._server.server_port}/",
                "caBundle": base64.b64encode(self._authority.cert_pem.bytes()).decode(),
            },
        }
        self._api.request("POST", CONFIGURATIONS, {"metadata": {"name": "policy"}, "webhooks": [webhook]})
        until("the API server calls the webhook", self._is_in_use)
        return self

    def __exit__(self, *_: object) -> None:
        self._api.request("DELETE", f"{CONFIGURATIONS}/policy")
        until("the API server no longer calls the webhook", lambda: not self._is_in_use())
        self._server.shutdown()
        self._server.server_close()

    @contextmanager
    def applying(self, policy: Policy, matches: Callable[[Request], bool]) -> Iterator[list[Request]]:
        """Apply a policy to matching requests, and yield a list in which those requests are recorded."""
        rule = (matches, policy, [])
        self._rules = [*self._rules, rule]
        try:
            yield rule[2]
        finally:
            self._rules = [one for one in self._rules if one is not rule]

    @contextmanager
    def holding(self, matches: Callable[[Request], bool]) -> Iterator[list[Request]]:
        """Leave matching requests unanswered, like a webhook on a dead host."""
        released = threading.Event()

        def hold(request: Request) -> dict[str, Any]:
            released.wait(HOLD_MAX_S)
            return refuse(request)

        try:
            with self.applying(hold, matches) as held:
                yield held
        finally:
            released.set()

    def decide(self, request: Request) -> dict[str, Any]:
        """Return the webhook's response to an admission request."""
        if request.get("name") == "admission-probe":
            self._is_called.set()
        for matches, policy, matched in self._rules:
            if matches(request):
                matched.append(request)
                return policy(request)
        return {"allowed": True}

    def _is_in_use(self) -> bool:
        self._is_called.clear()
        probe = {"metadata": {"name": "admission-probe"}}
        self._api.request("POST", "/api/v1/namespaces/default/configmaps?dryRun=All", probe)
        return self._is_called.is_set()
