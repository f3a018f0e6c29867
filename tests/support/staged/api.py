"""As much of an API server as the operator needs to keep statuses, labels and Events. It validates nothing."""

import asyncio
import copy
import itertools
import time
from collections.abc import Callable
from typing import Any

import jwt
import msgspec
from cryptography.hazmat.primitives.asymmetric import ed25519

from leaderlease.controller.kube.apiserver import APPLY, CONFLICT, NOT_FOUND, ApiError
from leaderlease.controller.kube.cache import WATCHED
from leaderlease.controller.kube.resource import EVENT, POD, Json, Kind
from leaderlease.controller.kube.timestamps import now_text

KINDS = {kind.plural: kind for kind in (*WATCHED, EVENT)}
ANSWER_S = 0.005
ISSUER = "https://kubernetes.default.svc"


def merged(old: Any, patch: Any) -> Any:
    """Return the result of a JSON merge patch."""
    if not isinstance(patch, dict):
        return patch
    old = old if isinstance(old, dict) else {}
    both = old | {key: merged(old.get(key), value) for key, value in patch.items()}
    return {key: value for key, value in both.items() if value is not None}


class ApiServer:
    """The objects of a cluster.

    Attributes:
        watch: Called with the kind, the type of the change and the object.
    """

    def __init__(self) -> None:
        self.watch: Callable[[Kind, str, Json], object] = lambda kind, change, body: None
        self._objects: dict[tuple[Kind, str, str], Json] = {}
        self._versions = itertools.count(1)
        self._signer = ed25519.Ed25519PrivateKey.generate()
        key = jwt.algorithms.OKPAlgorithm.to_jwk(self._signer.public_key(), as_dict=True) | {"kid": "only"}
        self._documents = {"/.well-known/openid-configuration": {"issuer": ISSUER}, "/openid/v1/jwks": {"keys": [key]}}
        self._documents["/api/v1/namespaces/kube-system"] = {"metadata": {"uid": "uid-kube-system"}}

    def token(self, namespace: str, pod: str) -> str:
        """Return the token of a pod, for a day."""
        own = self.get(POD, namespace, pod)
        account = {"name": own["spec"]["serviceAccountName"]}
        bound = {"namespace": namespace, "serviceaccount": account, "pod": {"name": pod, "uid": own["metadata"]["uid"]}}
        now_s = int(time.time())
        claims = {"iss": ISSUER, "aud": ["leaderlease"], "sub": pod, "iat": now_s, "nbf": now_s, "exp": now_s + 86_400}
        return jwt.encode(claims | {"kubernetes.io": bound}, self._signer, "EdDSA", headers={"kid": "only"})

    def get(self, kind: Kind, namespace: str, name: str) -> Json:
        """Return an object."""
        return self._objects[kind, namespace, name]

    def all(self, kind: Kind) -> list[Json]:
        """Return all objects of a kind."""
        return [body for key, body in self._objects.items() if key[0] == kind]

    def patch(self, kind: Kind, namespace: str, name: str, patch: Json) -> Json:
        """Change an object, or create it."""
        version = str(next(self._versions))
        metadata = {"name": name, "namespace": namespace or None, "uid": f"uid-{name}", "generation": 1}
        metadata["creationTimestamp"] = now_text()
        new = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata}
        old = self._objects.get((kind, namespace, name))
        body = merged(old or merged({}, new), patch)
        generation = body["metadata"]["generation"] + (old is not None and old.get("spec") != body.get("spec"))
        body = merged(body, {"metadata": {"resourceVersion": version, "generation": generation}})
        self._objects[kind, namespace, name] = body
        self._announce(kind, "ADDED" if old is None else "MODIFIED", body)
        return body

    def delete(self, kind: Kind, namespace: str, name: str) -> None:
        """Remove an object."""
        body = self._objects.pop((kind, namespace, name))
        self._announce(kind, "DELETED", merged(body, {"metadata": {"resourceVersion": str(next(self._versions))}}))

    def _announce(self, kind: Kind, change: str, body: Json) -> None:
        if kind in WATCHED:
            self.watch(kind, change, copy.deepcopy(body))

    async def send(self, method: str, path: str, body: Any, query: Any, content: str, accept: str = "") -> bytes:
        """Answer a request, in place of ``Api._send``."""
        await asyncio.sleep(ANSWER_S)
        if path in self._documents:
            return msgspec.json.encode(self._documents[path])
        words = path.split("/")[3 if path.startswith("/api/") else 4 :]
        namespace = words[1] if words[0] == "namespaces" else ""
        plural, name, sub, *_ = *words[2 if namespace else 0 :], "", ""
        body = msgspec.json.decode(msgspec.json.encode(body))
        return msgspec.json.encode(self._answer(method, (KINDS[plural], namespace, name), sub, body, content))

    def _answer(self, method: str, key: tuple[Kind, str, str], sub: str, body: Any, content: str) -> Json:
        kind, namespace, name = key
        if method == "POST":
            if (key := (kind, namespace, body["metadata"]["name"])) in self._objects:
                raise ApiError(CONFLICT, f"{key} exists")
            return self.patch(*key, body)
        if not name:
            return {"metadata": {"resourceVersion": str(next(self._versions))}, "items": self.all(kind)}
        if (old := self._objects.get(key)) is None:
            raise ApiError(NOT_FOUND, f"{key} does not exist")
        if method == "GET":
            return old
        assert method == "PATCH", f"{method} {key}"
        if body.get("metadata", {}).get("resourceVersion") not in (None, old["metadata"]["resourceVersion"]):
            raise ApiError(CONFLICT, f"{key} has changed")
        if content == APPLY:
            old.pop(sub or "spec", None)
        return self.patch(*key, body)
