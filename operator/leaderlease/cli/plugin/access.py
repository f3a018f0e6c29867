"""Opens a connection to a quorum with the rights of a kubeconfig: a short token, the nodes' CA and forwarded ports.

No Secret is read, and the token stays in the memory of this process. RBAC decides who gets a token, and the nodes
verify it offline. With TokenReview they would depend on the API server, and a client certificate cannot be revoked.
"""

import asyncio
import contextlib
import dataclasses
import logging
import shlex
import ssl
import time
from collections.abc import AsyncIterator, Coroutine, Iterator
from typing import Any, Final

from leaderlease.base.net.pems import Pems
from leaderlease.base.net.tls_context import RenewableContext
from leaderlease.cli.connection import Connection
from leaderlease.cli.plugin.access_limits import TOKEN_DURATION, account_name, check_token, is_node_pod
from leaderlease.cli.plugin.advice import Adviser
from leaderlease.cli.plugin.connection import ForwardedConnection
from leaderlease.cli.plugin.forward import Forward
from leaderlease.cli.plugin.kubectl import Forbidden, Kubectl, KubectlError, Unavailable
from leaderlease.cli.plugin.quorums import LeaderQuorum, read_quorum
from leaderlease.controller.kube.quorum_status import Access
from leaderlease.errors import ConnectionFailed

TIMEOUT_S: Final = 5.0
TOKEN_RENEWAL_S: Final = 240.0
"""The age at which a token is replaced."""
TOKEN_CHECK_S: Final = 10.0
"""How often the age is checked. A single long sleep would not count the time in which a laptop is suspended."""
QUORUM_READER: Final = "leaderlease-leaderlease-system-view"
"""The chart's default name for the ClusterRole that may read LeaderQuorums. A user who lacks it cannot look it up."""

logger = logging.getLogger("leaderlease.plugin")


@contextlib.asynccontextmanager
async def connect(
    kubectl: Kubectl, quorum: str, *, is_administrator: bool = False, timeout_s: float = TIMEOUT_S
) -> AsyncIterator[Connection]:
    """Yield a connection to the nodes of a LeaderQuorum, as soon as the forward to one of them is open.

    Until the end of the block, forwards are restored and the token is renewed.

    Args:
        is_administrator: Whether to use the administrator's token instead of the viewer's.

    Raises:
        Forbidden: The user lacks a right. The message has the command that grants it.
        KubectlError, ConnectionFailed: The quorum cannot be found or trusted, or no port can be forwarded.
    """
    with _granted_by(QUORUM_READER):
        found = await read_quorum(kubectl, quorum)
    access = found.access
    token = Token(kubectl, access, access.administrator if is_administrator else access.viewer)
    role = token.account or account_name(access, "viewer")
    async with contextlib.AsyncExitStack() as stack:
        with _granted_by(role, access.namespace):
            await check_token(kubectl, found, token.account)
            await token.renew()
            forwards = {
                pod: Forward(kubectl, namespace=access.namespace, pod=pod, port=access.port, timeout_s=timeout_s)
                for pod in await _find_pods(kubectl, found)
            }
            connection = ForwardedConnection(
                endpoints=tuple(forwards),
                tls=_tls_context(found),
                timeout_s=timeout_s,
                token=token,
                has_all_nodes=True,
                advise=Adviser(kubectl, quorum),
                how_to_declare="`kubectl apply` for the LeaderLease {}".format,
                forwards=forwards,
            )
            connection = dataclasses.replace(connection, opening_s=await _open_forwards(connection, stack))
        await stack.enter_async_context(_in_background(connection.stop_waiting_for_dead_pods()))
        await stack.enter_async_context(_in_background(token.keep_fresh()))
        sessions = logging.getLogger("leaderlease.session")
        sessions.addFilter(connection.name_pods_in_log)
        stack.callback(sessions.removeFilter, connection.name_pods_in_log)
        yield connection


class Token:
    """A short token of a ServiceAccount. Call it to get the latest one, which is empty if there is no account."""

    def __init__(self, kubectl: Kubectl, access: Access, account: str) -> None:
        self._kubectl = kubectl
        self._flags = (f"--namespace={access.namespace}", f"--audience={access.audience}")
        self.account = account
        self._text = ""
        self._requested_s = 0.0

    def __call__(self) -> str:
        """Return the latest token."""
        return self._text

    async def renew(self) -> None:
        """Request a new token.

        Raises:
            KubectlError: The request failed.
        """
        requested_s = time.time()
        if self.account:
            command = ("create", "token", *self._flags, f"--duration={TOKEN_DURATION}", self.account)
            self._text = (await self._kubectl.run(*command)).decode(errors="replace").strip()
        self._requested_s = requested_s

    async def keep_fresh(self) -> None:
        """Replace the token long before it expires, until the task is cancelled."""
        warned = ""
        while True:
            await asyncio.sleep(TOKEN_CHECK_S)
            if 0 <= time.time() - self._requested_s < TOKEN_RENEWAL_S:
                continue
            try:
                await self.renew()
                warned = ""
            except KubectlError as error:
                if warned != str(error):
                    logger.warning("could not renew the token: %s (the plugin keeps trying)", error)
                warned = str(error)


async def _find_pods(kubectl: Kubectl, quorum: LeaderQuorum) -> list[str]:
    """Return the names of the nodes' pods, including those of members whose pod is being recreated.

    Raises:
        ConnectionFailed: No pod is running.
    """
    where = (f"--namespace={quorum.access.namespace}", f"--selector={quorum.access.pod_selector}")
    selected = (await kubectl.json("get", *where, "pods"))["items"]
    pods = [pod for pod in selected if is_node_pod(quorum.access, pod["metadata"]["name"])]
    if not any(pod.get("status", {}).get("phase") == "Running" for pod in pods):
        raise ConnectionFailed(
            f"no node pod of the quorum {quorum.name} is running; see `kubectl get pods {shlex.join(where)}`"
        )
    members = (f"{quorum.access.stateful_set}-{ordinal}" for ordinal in range(quorum.size))
    return sorted({*members, *(pod["metadata"]["name"] for pod in pods)})


async def _open_forwards(connection: ForwardedConnection, stack: contextlib.AsyncExitStack) -> float:
    """Start all forwards, wait for the first one, and return how many seconds that took.

    Raises:
        Forbidden, ConnectionFailed: All forwards have failed.
    """
    began_s = time.monotonic()
    forwards = connection.forwards.values()
    for forward in forwards:
        await stack.enter_async_context(forward.opened())
    await connection.resolve(connection.endpoints)
    if not any(forward.is_open for forward in forwards):
        refusals = (forward.error for forward in forwards if isinstance(forward.error, Forbidden))
        raise next(refusals, connection.failure(connection.endpoints, {}))
    return time.monotonic() - began_s


def _tls_context(quorum: LeaderQuorum) -> ssl.SSLContext | None:
    if not quorum.access.ca:
        return None
    # With this class, the address of a forwarded port need not be in the certificate.
    context = RenewableContext(ssl.PROTOCOL_TLS_CLIENT, Pems((None, None, None), ca=quorum.access.ca))
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    try:
        context.load_verify_locations(cadata=quorum.access.ca)
    except (ssl.SSLError, TypeError) as error:
        raise Unavailable(
            f"status.access.ca of the LeaderQuorum {quorum.name} is not a certificate in PEM format; check the "
            "operator's log"
        ) from error
    return context


@contextlib.contextmanager
def _granted_by(role: str, namespace: str = "") -> Iterator[None]:
    """Extend the message about a missing right by the command that binds a Role, or else a ClusterRole, to the user."""
    try:
        yield
    except Forbidden as error:
        if not error.user:
            raise
        # The name of a binding must not have these two characters.
        name = f"{role}-{error.user}".replace("/", "-").replace("%", "-")
        words: tuple[str, ...]
        if namespace:
            words = ("-n", namespace, "create", "rolebinding", name, f"--role={role}")
        else:
            words = ("create", "clusterrolebinding", name, f"--clusterrole={role}")
        command = shlex.join(("kubectl", *words, f"--user={error.user}"))
        raise Forbidden(
            f"{error} (see `leaderlease help kubectl`); an administrator grants it with: {command}", user=error.user
        ) from None


@contextlib.asynccontextmanager
async def _in_background(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
