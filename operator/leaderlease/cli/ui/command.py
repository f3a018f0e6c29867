"""``leaderlease ui``: serves a read-only web page about the quorum and its leases on this machine."""

import asyncio
import contextlib
import dataclasses
import errno
import os
import re
import shlex
import signal
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import click
import msgspec

from leaderlease.base.parsing.hosts import bracketed, is_loopback, parse_listen, refuse_address
from leaderlease.cli import types
from leaderlease.cli.connection import Connection, connection_options, given_flags
from leaderlease.diagnosis.explanation import Explanation
from leaderlease.errors import ConfigError

if TYPE_CHECKING:
    from leaderlease.base.http.server import Server
    from leaderlease.cli.member_discovery import KnownEndpoints
    from leaderlease.cli.ui.quorum import Health
    from leaderlease.cli.ui.table import FirstStep
    from leaderlease.diagnosis.facts import NodeFacts

PORT_DEFAULT: Final = 7408
"""None of the default ports of ``leaderlease dev``, whatever its number of nodes."""
DEMO_LEASE: Final = "demo/first"
_COMMAND: Final = re.compile(r"`(leaderlease (?:quorum|status|get|why)\b(?![^`]*--endpoints)[^`]*)`")
"""A command in a message that connects to the nodes, and does not name them."""


def _parse_loopback(text: str, field: str) -> tuple[str, int]:
    host, port = parse_listen(text, field)
    if not is_loopback(f"{host}:{port}"):
        tunnel = f"ssh -L {PORT_DEFAULT}:127.0.0.1:{port or PORT_DEFAULT} HOST"
        refuse_address(
            field,
            text,
            f"a loopback address such as 127.0.0.1:{PORT_DEFAULT}, because the page uses your credentials and has no "
            f"TLS; to open it from another machine, run `{tunnel}` there",
        )
    # This name can have two addresses, and port 0 would give each another port.
    return "127.0.0.1" if host == "localhost" else host, port


listen_option = click.option(
    "--listen",
    type=types.Parsed("address", _parse_loopback),
    default=f"127.0.0.1:{PORT_DEFAULT}",
    show_default=True,
    metavar="HOST:PORT",
    help="Loopback address of the page; port 0 chooses a free port.",
)
"""Adds ``--listen``. The command receives a host and a port as ``listen``."""


@click.command()
@listen_option
@connection_options
def ui(listen: tuple[str, int], connection: Connection) -> None:
    """Serve a read-only web page on this machine until Ctrl-C.

    The page shows the members of the quorum, every lease with its holder and terms, and why a lease has no leader. It
    also shows step by step how Paxos decides, which needs no quorum.

    Open the printed address. It contains a secret, which keeps the other users of this machine out.

    \b
    leaderlease ui
    leaderlease ui --listen 127.0.0.1:0 --endpoints node-0:7400,node-1:7400,node-2:7400
    """
    from leaderlease.cli.member_discovery import KnownEndpoints
    from leaderlease.cli.ui.table import FirstStep
    from leaderlease.cli.why import explain_lease
    from leaderlease.diagnosis.commands import SHOWN_S

    # The page outlasts nodes that do not answer, but a TLS file that cannot be used is an error now.
    connection.client()
    credentials = [flag for flag in given_flags() if not flag.startswith("--endpoints=")]

    def flags() -> tuple[str, ...]:
        """Name all members, because the reader pastes a command into another shell, perhaps after a node has failed."""
        return (f"--endpoints={','.join(directory.endpoints)}", *credentials)

    def advise(text: str) -> str:
        return _COMMAND.sub(lambda found: f"`{found[1]} {shlex.join(flags())}`", text)

    def explain(name: str) -> Awaitable[Explanation]:
        return explain_lease(directory.connection, name, flags())

    def first_step() -> FirstStep:
        advice = (
            "A lease appears here when it is declared or first held. To watch an election, run this command. "
            f"Two candidates then lead in turn, for {SHOWN_S} s each:"
        )
        declare = shlex.join(("leaderlease", "declare", DEMO_LEASE, *flags()))
        run = shlex.join(("leaderlease", "run", "--lease", DEMO_LEASE, *flags()))
        alice, bob = (f"{run} --identity {name} -- sleep {SHOWN_S}" for name in ("alice", "bob"))
        return FirstStep(advice, f"{declare} && ({alice} & {bob}; wait)")

    directory = KnownEndpoints(dataclasses.replace(connection, advise=advise))
    asyncio.run(directory.ask_all())
    asyncio.run(serve_page(directory, listen=listen, explain=explain, first_step=first_step))


async def serve_page(
    directory: KnownEndpoints,
    *,
    listen: tuple[str, int],
    explain: Callable[[str], Awaitable[Explanation]],
    first_step: Callable[[], FirstStep],
    prefix: str = "",
) -> None:
    """Print the address of the page, and serve it until cancelled or until SIGINT or SIGTERM arrives.

    Args:
        listen: The value of ``listen_option``.
        explain: Returns the answer of ``why`` for a lease name.
        first_step: Returns the advice for an empty list.
        prefix: Only leases whose names begin with this are listed.

    Raises:
        ConfigError: The address cannot be used.
    """
    from leaderlease.base.http.server import Server
    from leaderlease.cli.survey import ask_state
    from leaderlease.cli.ui.answers import Answers
    from leaderlease.cli.ui.monitor import Monitor
    from leaderlease.cli.ui.secret import new_secret
    from leaderlease.cli.ui.server import Site

    connection = directory.connection
    own_warnings: list[str] = []

    async def inquire(endpoint: str) -> NodeFacts:
        if endpoint == connection.endpoints[0]:  # Once in each round.
            own_warnings[:] = connection.certificate_warnings()
        return await ask_state(connection, endpoint)

    monitor = Monitor(
        directory,
        connect=connection.connected,
        ask_state=inquire,
        judge=partial(_judge, own_warnings=own_warnings),
        first_step=first_step,
        advise=connection.advise,
        prefix=prefix,
        own_prefix=_own_prefix(connection),
    )
    answers = Answers(explain, monitor.version_of)
    secret = new_secret()
    server = Server(Site(monitor, answers, secret).handle)
    address = await _listen(server, *listen)
    reading = asyncio.create_task(monitor.run())
    try:
        with _on_stop_signal(reading.cancel):
            click.echo(f"The page is at http://{address}/{secret}/ until you press Ctrl-C.")
            await asyncio.wait([reading])
        if not reading.cancelled():
            reading.result()
    finally:
        server.close()
        reading.cancel()
        await asyncio.gather(reading, answers.close(), return_exceptions=True)


async def _listen(server: Server, host: str, port: int) -> str:
    shown = bracketed(host)
    try:
        return f"{shown}:{await server.listen(host, port)}"
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise ConfigError(
                f"--listen: {shown}:{port} is already in use; stop the process that is using it, or choose a free port "
                f"with --listen {shlex.quote(f'{shown}:0')}"
            ) from error
        reason = os.strerror(error.errno) if error.errno else "this machine does not have that address"
        raise ConfigError(f"--listen: could not listen on {shown}:{port}: {reason}") from error


@contextlib.contextmanager
def _on_stop_signal(stop: Callable[[], object]) -> Iterator[None]:
    """Call ``stop`` on SIGINT and SIGTERM. The loop's own signal handlers do not exist on Windows."""
    loop = asyncio.get_running_loop()
    numbers = (signal.SIGINT, signal.SIGTERM)
    before = [signal.signal(number, lambda *_: loop.call_soon_threadsafe(stop)) for number in numbers]
    try:
        yield
    finally:
        for number, handler in zip(numbers, before, strict=True):
            signal.signal(number, handler)


def _judge(seen: Sequence[NodeFacts], own_warnings: list[str]) -> Health:
    """Return the verdict that ``leaderlease status`` would print."""
    from leaderlease.cli.status import summarize
    from leaderlease.cli.ui.quorum import Health

    if any(node.status is not None or node.standing is not None for node in seen):
        health = msgspec.convert(summarize(seen), Health)
        return msgspec.structs.replace(health, warnings=[*health.warnings, *own_warnings])
    reasons = "; ".join(f"{node.endpoint}: {node.reason}" for node in seen)
    return Health(
        members_total=0, members_healthy=0, can_lose=-1, is_available=False, summary=reasons, warnings=own_warnings
    )


def _own_prefix(connection: Connection) -> str:
    """Return the prefix of the leases that a pod's token may read, or an empty string if there is no such token."""
    import jwt

    token = connection.token() if callable(connection.token) else connection.token
    try:
        # The nodes verify the token. This only chooses what to ask them.
        return f"{jwt.decode(token, options={'verify_signature': False})['kubernetes.io']['namespace']}/"
    except jwt.PyJWTError, KeyError, TypeError:
        return ""
