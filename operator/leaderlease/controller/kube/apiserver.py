"""A Kubernetes API client that uses the transport and credentials from ``kubernetes.aio``.

- Every non-2xx response raises ``ApiError`` with the HTTP status code. If there is no response, the code is 0.
- This module does not retry requests. Callers retry, and must respect ``retry_after_s``.
- A Retry-After delay from the server applies to the whole process. ``pause_s`` gives the remaining delay.
"""

import asyncio
import builtins
import contextlib
import copy
import math
import os
import ssl
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, cast

import aiohttp
import msgspec
import yaml
from kubernetes.aio import client, config
from kubernetes.aio.client.rest import RESTClientObject

from leaderlease.base.background.blocking_call import BlockingCall
from leaderlease.base.parsing.files import shown_path
from leaderlease.base.parsing.hosts import without_credentials
from leaderlease.controller.kube.proxy import proxy_for
from leaderlease.controller.kube.resource import MANAGER, POD, Json, Kind
from leaderlease.errors import ConfigError, LeaderLeaseError, conceal
from leaderlease.version import __version__

TIMEOUT_S: Final = 15.0
"""How long one request may take."""
PAGE_ITEMS: Final = 500
"""The page size for list requests."""
PAGES_MAX: Final = 1_000
APPLY: Final = "application/apply-patch+yaml"
MERGE: Final = "application/merge-patch+json"
FORBIDDEN: Final = 403
NOT_FOUND: Final = 404
CONFLICT: Final = 409
INVALID: Final = 422
TOO_MANY: Final = 429
BAD_GATEWAY: Final = 502
EVICTION: Final = "eviction"
RETRY_AFTER_MAX_S: Final = 60.0
"""Upper limit for Retry-After delays. A longer delay would make the operator appear to hang."""
POD_TOKEN_EVERY_S: Final = 5.0
POD_TOKEN_TIMEOUT_S: Final = 1.0
"""The interval between checks of the pod's token file, and how long a request waits for a check to finish."""
TOKEN_EVERY_S: Final = 60.0
"""How often a kubeconfig token is reloaded if it has no expiry time."""
_ENDING: Final = "NamespaceTerminating"
_MALFORMED: Final = (ValueError, TypeError, KeyError, AttributeError, RecursionError)
"""The exceptions that the kubeconfig loader raises for fields with unexpected types."""

OnRequest = Callable[[str, str, int], None]
"""A callback that receives the verb, kind and status code of each request. The code is 0 if there was no response."""

_HOME_KUBECONFIG: Final = str(Path.home() / ".kube" / "config")
_decode = msgspec.json.Decoder().decode


class ApiError(LeaderLeaseError):
    """The API server rejected a request or did not respond.

    Attributes:
        status: The HTTP status code, or 0 if there was no response.
        retry_after_s: The value of the Retry-After header, or 0 if the header is absent.
        is_ending: Whether the namespace is terminating, in which case retrying a create request cannot succeed.
    """

    exit_code = 69
    code = "api"

    def __init__(self, status: int, text: str, retry_after_s: float = 0.0, *, is_ending: bool = False) -> None:
        super().__init__(text)
        self.status = status
        self.retry_after_s = retry_after_s
        self.is_ending = is_ending


async def load_configuration(kubeconfig: str = "", context: str = "") -> client.Configuration:
    """Load the API server address and credentials.

    Use ``kubeconfig`` if given. Otherwise use the in-cluster configuration inside a pod, and ``~/.kube/config``
    elsewhere.

    Raises:
        ConfigError: The configuration is missing or unreadable.
    """
    found = client.Configuration()
    loader: Any = None
    path = kubeconfig or _HOME_KUBECONFIG
    is_in_pod = "KUBERNETES_SERVICE_HOST" in os.environ and not kubeconfig
    if not is_in_pod:
        _check_exists(path)
    try:
        if is_in_pod:
            config.load_incluster_config(client_configuration=found)  # type: ignore[no-untyped-call]
        else:
            loader = await config.load_kube_config(  # type: ignore[no-untyped-call]
                config_file=path, context=context or None, client_configuration=found, persist_config=False
            )
        # Strict verification refuses CAs without key identifiers, which older clusters have.
        found.disable_strict_ssl_verification = True
        tls_context(found)
    except (config.ConfigException, yaml.YAMLError, OSError, *_MALFORMED) as error:
        where = "the pod's credentials" if is_in_pod else path
        raise ConfigError(f"--kubeconfig: could not load {where}: {_problem(error)}") from error
    _choose_proxy(found)
    if loader is not None:
        found.refresh_api_key_hook = _Renewal(loader)  # type: ignore[assignment]
    elif (hook := cast(Any, found.refresh_api_key_hook)) is not None:
        # The hook installs itself again in the configuration that it gets. The copy shares the token.
        found.refresh_api_key_hook = _PodRenewal(partial(hook, copy.copy(found)))  # type: ignore[assignment]
    return found


def _choose_proxy(configuration: client.Configuration) -> None:
    """Set the proxy for both requests and watches. The kubeconfig takes precedence over environment variables."""
    configuration.proxy = configuration.proxy or proxy_for(configuration.host, os.environ)
    # Otherwise aiohttp reads the environment too, by rules of its own.
    configuration.client_session_kwargs = {"trust_env": False}
    if str(configuration.proxy).lower().startswith("socks"):
        raise ConfigError(
            "connecting to the API server through a SOCKS proxy is not supported; use an HTTP proxy, or add the "
            "server to NO_PROXY"
        )


def _check_exists(path: str) -> None:
    # Unlike Path.exists, this does not raise for the content of a file, which is too long for a path.
    if not os.path.exists(path):  # noqa: PTH110
        shown = shown_path(Path(path), "--kubeconfig")
        raise ConfigError(
            f"--kubeconfig: {shown} does not exist; specify the kubeconfig of your cluster, or run this command in a "
            "pod"
        )


def _problem(error: Exception) -> str:
    """Translate an exception from the kubeconfig loader into a user-friendly message."""
    if isinstance(error, UnicodeDecodeError):
        return "the file is not valid UTF-8; save it as UTF-8, which kubectl also requires"
    if isinstance(error, TypeError | KeyError | AttributeError | RecursionError):
        return "it is empty, or not a kubeconfig; `kubectl config view` shows a valid one"
    if isinstance(error, yaml.MarkedYAMLError) and error.problem_mark is not None:
        # The parser's own message may quote a token.
        mark = error.problem_mark
        return f"it is not valid YAML at line {mark.line + 1}, column {mark.column + 1}"
    return str(error).removeprefix("Invalid kube-config file. ")


def connection_problem(error: Exception) -> str:
    """Describe a connection error, with any server or proxy credentials removed."""
    if isinstance(error, aiohttp.InvalidURL):
        return f"{without_credentials(str(error.url))!r} is not a valid URL"
    return conceal(str(error)) or type(error).__name__


class _PodRenewal:
    """Reloads the pod's ServiceAccount token outside the event loop, so that file I/O cannot delay lease renewals."""

    def __init__(self, hook: Callable[[], object]) -> None:
        self._reader = BlockingCall("read the pod's token", hook)
        self._next_s = 0.0

    async def __call__(self, configuration: client.Configuration) -> None:
        """Refresh the token in ``configuration`` if a refresh is due. Called before each request."""
        if time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + POD_TOKEN_EVERY_S
            with contextlib.suppress(config.ConfigException, OSError):  # the previous token stays in use
                await self._reader.result(POD_TOKEN_TIMEOUT_S)


class _Renewal:
    """Refreshes the token from a kubeconfig, because exec plugin tokens expire and token files are rotated."""

    def __init__(self, loader: Any) -> None:
        self._loader = loader
        self._next_s = time.monotonic() + TOKEN_EVERY_S

    async def __call__(self, configuration: client.Configuration) -> None:
        """Refresh the token in ``configuration`` if a refresh is due. Called before each request."""
        # If the token has an expiry time, the loader does nothing until it expires.
        if hasattr(self._loader, "exec_plugin_expiry") or time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + TOKEN_EVERY_S
            proxy = configuration.proxy
            with contextlib.suppress(config.ConfigException, OSError):  # the previous token stays in use
                await self._loader.load_and_set(configuration)
            configuration.proxy = proxy  # an empty proxy-url would replace that of the environment


def tls_context(configuration: client.Configuration) -> ssl.SSLContext:
    """Return the TLS context for connections to the API server.

    Raises:
        OSError: A certificate or key file is unreadable or invalid.
    """
    context: ssl.SSLContext = RESTClientObject(configuration).ssl_context
    return context


class Api:
    """A Kubernetes API client with its own connection pool.

    Args:
        configuration: The result of :func:`load_configuration`.
        on_request: Called after every request to record metrics.
    """

    def __init__(
        self, configuration: client.Configuration, on_request: OnRequest = lambda verb, kind, code: None
    ) -> None:
        self._client = client.ApiClient(configuration)
        self._client.user_agent = f"leaderlease-operator/{__version__}"
        self._on_request = on_request
        self.is_reachable = True
        """Whether the API server responded to the most recent request."""
        self.returned_s = -math.inf
        """When the API server last answered after it had not, on the monotonic clock."""
        self._pause_until_s = 0.0

    @property
    def pause_s(self) -> float:
        """The seconds remaining in the API server's Retry-After delay, or 0 if no delay is in effect."""
        return max(0.0, self._pause_until_s - time.monotonic())

    async def close(self) -> None:
        """Close all connections."""
        await self._client.close()  # type: ignore[no-untyped-call]

    async def get(self, kind: Kind, namespace: str, name: str) -> Json | None:
        """Fetch an object from the API server, or return None if it does not exist."""
        try:
            found: Json = await self.request(method="GET", verb="get", kind=kind, path=kind.path(namespace, name))
        except ApiError as error:
            if error.status == NOT_FOUND:
                return None
            raise
        return found

    async def list(self, kind: Kind, namespace: str = "", selector: str = "") -> tuple[builtins.list[Json], int]:
        """Fetch all objects of a kind using pagination, and return them with the list's resourceVersion.

        Args:
            namespace: The namespace to list. If empty, all namespaces are listed.
            selector: A label selector.
        """
        items: list[Json] = []
        token = ""
        version = 0
        for _ in range(PAGES_MAX):
            query = [("limit", str(PAGE_ITEMS))]
            query += [("labelSelector", selector)] if selector else []
            query += [("continue", token)] if token else []
            page = await self.request(method="GET", verb="list", kind=kind, path=kind.path(namespace), query=query)
            items += items_of(kind, page)
            version = version or int(page["metadata"]["resourceVersion"])
            token = (page.get("metadata") or {}).get("continue") or ""
            if not token:
                break
        return items, version

    async def apply(self, kind: Kind, body: Json, sub: str = "") -> Json:
        """Write an object or its status with server-side apply.

        Fields that the operator owns but omits from ``body`` are removed.
        """
        metadata = body["metadata"]
        path = kind.path(metadata.get("namespace", ""), metadata["name"], sub)
        query = [("fieldManager", MANAGER), ("force", "true")]
        found: Json = await self.request(
            method="PATCH", verb="apply", kind=kind, path=path, body=body, query=query, content=APPLY
        )
        return found

    async def merge(self, kind: Kind, namespace: str, name: str, body: Json, manager: str = MANAGER) -> Json:
        """Apply a JSON merge patch to an existing object."""
        path = kind.path(namespace, name)
        query = [("fieldManager", manager)]
        found: Json = await self.request(
            method="PATCH", verb="patch", kind=kind, path=path, body=body, query=query, content=MERGE
        )
        return found

    async def scale(self, kind: Kind, namespace: str, name: str, replicas: int) -> None:
        """Set an object's replica count through its scale subresource."""
        path = kind.path(namespace, name, "scale")
        query = [("fieldManager", MANAGER)]
        await self.request(
            method="PATCH",
            verb="scale",
            kind=kind,
            path=path,
            body={"spec": {"replicas": replicas}},
            query=query,
            content=MERGE,
        )

    async def create(self, kind: Kind, body: Json) -> Json:
        """Create a Kubernetes object."""
        path = kind.path(body["metadata"].get("namespace", ""))
        query = [("fieldManager", MANAGER)]
        found: Json = await self.request(method="POST", verb="create", kind=kind, path=path, body=body, query=query)
        return found

    async def delete(self, kind: Kind, namespace: str, name: str, uid: str, version: str = "") -> None:
        """Delete an object if it has this UID and, if given, this resourceVersion. Otherwise do nothing."""
        try:
            await self.request(
                method="DELETE",
                verb="delete",
                kind=kind,
                path=kind.path(namespace, name),
                body={"preconditions": {"uid": uid, **({"resourceVersion": version} if version else {})}},
            )
        except ApiError as error:
            if error.status not in (NOT_FOUND, CONFLICT):
                raise

    async def evict(self, namespace: str, name: str, uid: str) -> None:
        """Evict a pod if its UID matches and its PodDisruptionBudget allows it. Temporary rejections are ignored."""
        metadata = {"name": name, "namespace": namespace}
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata}
        body["deleteOptions"] = {"preconditions": {"uid": uid}}
        try:
            await self.request(
                method="POST", verb="evict", kind=POD, path=POD.path(namespace, name, EVICTION), body=body
            )
        except ApiError as error:
            if error.status not in (NOT_FOUND, CONFLICT, TOO_MANY):
                raise

    async def raw(self, path: str) -> bytes:
        """Send a GET request for ``path`` to the API server, and return the raw response body."""
        found: bytes = await self._send(
            method="GET", path=path, body=None, query=(), content="application/json", accept="*/*"
        )
        return found

    async def request(
        self,
        method: str,
        verb: str,
        kind: Kind,
        path: str,
        body: Any = None,
        *,
        query: Sequence[tuple[str, str]] = (),
        content: str = "application/json",
    ) -> Any:
        """Send a request and return the decoded JSON response.

        Raises:
            ApiError: The response has a non-2xx status code, or the server did not respond.
        """
        code = 0
        try:
            raw = await self._send(method, path, body, query, content)
            code = 200
            return _decode(raw)
        except (ValueError, RecursionError) as error:
            raise ApiError(BAD_GATEWAY, f"{method} {path}: could not parse the response: {error}") from None
        except ApiError as error:
            code = error.status
            raise
        finally:
            if code and not self.is_reachable:
                self.returned_s = time.monotonic()
            self.is_reachable = code != 0
            self._on_request(verb, kind.name, code)

    async def _send(
        self,
        method: str,
        path: str,
        body: Any,
        query: Sequence[tuple[str, str]],
        content: str,
        accept: str = "application/json",
    ) -> bytes:
        try:
            prepared = await self._client.param_serialize(
                method=method,
                resource_path=path,
                query_params=[*query],
                header_params={"Accept": accept, "Content-Type": content},
                body=body,
                auth_settings=["BearerToken"],
            )
            async with asyncio.timeout(TIMEOUT_S):
                answer = await self._client.call_api(*prepared)
                raw: bytes = await answer.read()  # type: ignore[no-untyped-call]
        except (TimeoutError, aiohttp.ClientError, OSError) as error:
            # Suppress the cause, because a traceback would print its message, including any credentials in the URL.
            raise ApiError(0, f"{method} {path}: request failed: {connection_problem(error)}") from None
        if not 200 <= answer.status < 300:
            text = f"{method} {path}: {answer.status}: {message_of(raw)}"
            # A Retry-After from a disruption budget or a tenant's webhook applies only to one object.
            is_local = path.endswith(f"/{EVICTION}") or message_of(raw).startswith("admission webhook")
            retry_after_s = 0.0 if is_local else _retry_after(answer)
            self._pause_until_s = max(self._pause_until_s, time.monotonic() + retry_after_s)
            raise ApiError(answer.status, text, retry_after_s, is_ending=_is_ending(raw))
        return raw


def items_of(kind: Kind, page: Json) -> list[Json]:
    """Return the items of a list response, with ``apiVersion`` and ``kind`` added to each."""
    return [{"apiVersion": kind.api_version, "kind": kind.name, **item} for item in page["items"]]


def message_of(raw: bytes) -> str:
    """Extract the error message from the body of an API server response."""
    try:
        return str(_decode(raw)["message"])
    except msgspec.DecodeError, KeyError, TypeError:
        return raw[:200].decode(errors="replace")


def _is_ending(raw: bytes) -> bool:
    try:
        causes = _decode(raw)["details"]["causes"]
        return any(cause["reason"] == _ENDING for cause in causes)
    except msgspec.DecodeError, KeyError, TypeError:
        return False


def _retry_after(answer: Any) -> float:
    try:
        return min(RETRY_AFTER_MAX_S, max(0.0, float(answer.headers.get("Retry-After", 0))))
    except ValueError:
        return 0.0
