"""The operator as a kopf application: kopf runs the process and the watches, and the manager reconciles.

There are no handlers for changes, and no daemons or timers: for those, kopf writes annotations or finalizers.
"""

import asyncio
import contextlib
import logging
from collections.abc import Iterator
from typing import Any, Final

import kopf

from leaderlease.backoff import grown
from leaderlease.controller.kube.resource import API_VERSION
from leaderlease.controller.kube.watches import KINDS, REQUEST_TIMEOUT_S, selector_of, session
from leaderlease.controller.manager import Manager
from leaderlease.errors import LeaderLeaseError

WATCH_S: Final = 300
"""How long one watch request lasts."""
CONNECT_TIMEOUT_S: Final = 5
RECONNECT_FIRST_S: Final = 0.25
RECONNECT_MAX_S: Final = 2.0
"""Bounds of the pause before kopf tries again to reach the API server."""
EXIT_S: Final = 15.0
"""kopf kills the process if it takes longer to exit."""


@kopf.on.startup()
async def configure(settings: kopf.OperatorSettings, memo: kopf.Memo, **_: Any) -> None:
    """Have kopf only read, and only the objects that concern us."""
    settings.posting.enabled = False
    settings.scanning.disabled = True  # it needs the right to watch all definitions and namespaces
    settings.process.ultimate_exiting_timeout = EXIT_S
    settings.watching.server_timeout = WATCH_S
    settings.watching.chunk_size = None  # only a whole list shows what was deleted
    settings.networking.request_timeout = REQUEST_TIMEOUT_S
    settings.networking.connect_timeout = CONNECT_TIMEOUT_S
    settings.networking.error_backoffs = _Backoffs()
    for kind in KINDS.values():
        if selector := selector_of(kind, memo.manager.settings.pod_selector):
            settings.watching.label_selectors[kind.group, kind.version, kind.plural] = selector


@kopf.on.startup()
async def start(memo: kopf.Memo, **_: Any) -> None:
    """Start the manager. If it fails, kopf stops."""
    memo.running = asyncio.create_task(memo.manager.run(memo.stop))
    memo.running.add_done_callback(lambda _: memo.stop.set())


@kopf.on.login()
async def login(memo: kopf.Memo, **_: Any) -> kopf.AiohttpSession:
    """Watch with the connection settings and the token of our own requests, once these have worked."""
    await memo.manager.lists.synced.wait()
    return await session(memo.manager.configuration, memo.manager.watches.supervise)


@kopf.on.event(API_VERSION, "leaderleases")
@kopf.on.event(API_VERSION, "leaderquorums")
@kopf.on.event("", "v1", "pods")
@kopf.on.event("", "v1", "services")
@kopf.on.event("discovery.k8s.io/v1", "endpointslices")
@kopf.on.event("coordination.k8s.io/v1", "leases")
async def observe(event: kopf.RawEvent, resource: kopf.Resource, memo: kopf.Memo, **_: Any) -> None:
    """Put the object into the cache, which queues what must be reconciled."""
    memo.manager.on_event(KINDS[resource.plural], event["type"], dict(event["object"]))


@kopf.on.cleanup()
async def stop(memo: kopf.Memo, **_: Any) -> None:
    """Stop writing, release the operator's lease, and close the ports."""
    memo.stop.set()
    await asyncio.wait([memo.running])
    await memo.servers.aclose()


async def run(manager: Manager, servers: contextlib.AsyncExitStack, stop: asyncio.Event) -> None:
    """Run kopf until a signal arrives, or ``stop`` is set.

    Raises:
        LeaderLeaseError: An essential task has stopped.
    """
    logging.getLogger("kopf").setLevel(logging.WARNING)
    asyncio.get_running_loop().set_exception_handler(_log_error)
    memo = kopf.Memo(manager=manager, servers=servers, stop=stop, running=None)
    namespaces = manager.settings.watch_namespaces
    try:
        await kopf.operator(
            standalone=True, clusterwide=not namespaces, namespaces=namespaces, memo=memo, stop_flag=stop
        )
    except Exception as error:
        raise LeaderLeaseError(f"kopf stopped: {error!r}") from error
    if memo.running is not None and not memo.running.cancelled():
        memo.running.result()


def _log_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an error of a callback, unless it is that of kopf about a second signal."""
    # kopf sets the result of one future for each signal. From Python 3.13 on, the message does not name the signal.
    is_signal = context["message"].startswith("Exception in callback Future.set_result(")
    if not (is_signal and isinstance(context.get("exception"), asyncio.InvalidStateError)):
        loop.default_exception_handler(context)


class _Backoffs:
    """Pauses between attempts; they never end, because an operator waits for its API server indefinitely."""

    def __iter__(self) -> Iterator[float]:
        pause_s = RECONNECT_FIRST_S
        while True:
            yield pause_s
            pause_s = grown(pause_s, first=RECONNECT_FIRST_S, longest=RECONNECT_MAX_S, factor=1.5)
