"""``leaderlease dev``: runs a local development quorum in the foreground.

All nodes stop when the command exits, for any reason. Without ``--data``, their files are removed too.
"""

import asyncio
import contextlib
import shlex
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click
from rich.console import Console
from rich.text import Text

from leaderlease.base.background.streams import queue_stderr, queue_stdout
from leaderlease.base.parsing.values import printable_line
from leaderlease.cli.dev_board import show_board
from leaderlease.cli.output import NOTHING, Stream, clock_time, output_option
from leaderlease.cli.terminal import PLAIN_WIDTH, Output
from leaderlease.client.sdk import Client
from leaderlease.client.transport.endpoints import ENDPOINTS_VARIABLE
from leaderlease.conventions.sets import AutoSets
from leaderlease.errors import LeaderLeaseError
from leaderlease.local.foreground import Stopped, run_until_stopped
from leaderlease.local.quorum import PORT_FIRST, PORT_STEP, LocalQuorum, remembered_quorum
from leaderlease.local.supervisor import supervise
from leaderlease.node.config import size_warnings
from leaderlease.paxos.membership import MEMBERS_MAX
from leaderlease.wire.session import Transition

SIZE: Final = 3
REPLACES: Final = ("--join", "--replace-damaged", "--auto-replace", "--replace-after", "2s")
"""Node options that let a node rejoin quickly after its data directory was removed or damaged."""
CONNECT_WAIT_S: Final = 5.0
WATCH_PAUSE_S: Final = 1.0
"""Delay before retrying a watch that a node rejected."""
COLUMNS: Final = (("TIME", 12), ("LEASE", 24), ("WHAT", 11), ("TERM", 5), ("LEADER", 16))
"""The column headings for the lease transition log, with their widths in characters."""


@click.command()
@click.option(
    "--nodes",
    type=click.IntRange(1, MEMBERS_MAX),
    help=f"Number of nodes.  [default: as in --data, otherwise {SIZE}]",
)
@click.option(
    "--data",
    type=click.Path(path_type=Path, file_okay=False),
    help="Directory that keeps terms and declarations for the next run.",
)
@click.option(
    "--port",
    type=click.IntRange(1, 65_535),
    help=f"First port. Each node uses three, and the next node begins {PORT_STEP} higher.  "
    f"[default: as in --data, otherwise {PORT_FIRST}]",
)
@output_option
def dev(nodes: int | None, data: Path | None, port: int | None, output: str) -> int:
    """Run a local development quorum until Ctrl-C.

    Single leases and the keys of scheduled jobs do not need to be declared. Nodes that exit are restarted
    automatically, so you can kill a node to test a failure.

    In a terminal, the command shows a table of all leases. If the output is piped, or with -o json, yaml or name, it
    prints a line for each change instead.
    """
    queue_stderr()
    queue_stdout()
    try:
        run_until_stopped(_serve(nodes, data, port, output), is_service=True)
    except Stopped:
        # A signal is the normal way to stop this command.
        return 0
    return 0


async def _serve(nodes: int | None, data: Path | None, port: int | None, output: str) -> None:
    is_for_people = output == "table"
    probe = Console(stderr=not is_for_people)
    console = Output(
        stderr=not is_for_people, highlight=False, soft_wrap=True, width=None if probe.is_terminal else PLAIN_WIDTH
    )
    with _directory(data) as folder:
        remembered = remembered_quorum(folder)
        size = nodes or (len(remembered[1]) if remembered is not None else SIZE)
        first_port = port or (0 if remembered is not None else PORT_FIRST)
        quorum = LocalQuorum(folder, size, first_port=first_port, auto_sets=AutoSets.OF_JOBS, options=REPLACES)
        await Dev(quorum, console, output).serve(is_kept=data is not None)


@contextlib.contextmanager
def _directory(data: Path | None) -> Iterator[Path]:
    if data is not None:
        yield data.absolute()
        return
    with tempfile.TemporaryDirectory(prefix="leaderlease-dev-") as folder:
        yield Path(folder)


class Dev:
    """Keeps a local quorum running and displays its state.

    Args:
        console: The console for human-readable output.
        output: The output format for lease transitions. If ``table``, they are printed to ``console``.
    """

    def __init__(self, quorum: LocalQuorum, console: Console, output: str) -> None:
        self._quorum = quorum
        self._console = console
        self._is_for_people = output == "table"
        self._stream = Stream(output, COLUMNS)

    async def serve(self, *, is_kept: bool) -> None:
        """Start the quorum, print usage hints, and keep the nodes running until cancelled.

        Raises:
            LeaderLeaseError: The quorum failed to start.
        """
        for warning in size_warnings(len(self._quorum.nodes)):
            self._console.print(Text.assemble(("warning: ", "yellow"), warning))
        try:
            self._quorum.launch()
            await self._quorum.until_ready()
            await self._run_quorum(is_kept)
        finally:
            self._quorum.stop()

    async def _run_quorum(self, is_kept: bool) -> None:
        async with contextlib.AsyncExitStack() as stack:
            client = Client(self._quorum.endpoints, name="dev", wait=CONNECT_WAIT_S)
            await stack.enter_async_context(client)
            tasks = [asyncio.create_task(self._watch(client))]
            try:
                # The answer arrives after the watch has started, so every later change is shown.
                await asyncio.create_task(client.status())
                self._introduce(is_kept)
                tasks.append(asyncio.create_task(supervise(self._quorum, self._print_notice)))
                if self._is_for_people and self._console.is_terminal:
                    tasks.append(asyncio.create_task(show_board(self._console, self._quorum)))
                await asyncio.gather(*tasks)
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)

    async def _watch(self, client: Client) -> None:
        while True:
            try:
                async for transition in client.watch():
                    self._show(transition)
            except LeaderLeaseError as error:
                self._print_notice(f"restarting the watch: {error}")
            await asyncio.sleep(WATCH_PAUSE_S)

    def _show(self, transition: Transition) -> None:
        leader = transition.holder.name if transition.holder is not None else NOTHING
        cells = (clock_time(transition.at_ms), transition.name, transition.kind, str(transition.term), leader)
        if self._is_for_people:
            padded = [printable_line(cell).ljust(width) for cell, (_, width) in zip(cells, COLUMNS, strict=True)]
            self._console.print(Text("  ".join(padded).rstrip()))
        else:
            self._stream.show(transition, cells, transition.name)

    def _print_notice(self, text: str) -> None:
        self._console.print(Text(text, "yellow"))

    def _introduce(self, is_kept: bool) -> None:
        size = len(self._quorum.nodes)
        where = f"terms are kept in {shlex.quote(str(self._quorum.data))}" if is_kept else "all data is deleted on exit"
        lines = [
            Text.assemble(
                (f"LeaderLease: a quorum of {size} node{'s' if size > 1 else ''}", "bold cyan"),
                (f"; {where}; press Ctrl-C to stop", "bright_black"),
            )
        ]
        for node in self._quorum.nodes:
            lines.append(Text(f"   {node.name}   clients {node.endpoint}   http://127.0.0.1:{node.http_port}"))
        lines += [Text(), Text("In another terminal:", "bold")]
        for command in (
            f"export {ENDPOINTS_VARIABLE}={','.join(self._quorum.endpoints)}",
            "leaderlease run --lease shop/billing -- sh -c 'echo leading, term $LEASE_TERM; sleep 60'",
            "leaderlease get --watch",
        ):
            lines.append(Text(f"   {command}", "cyan"))
        lines += [Text(), Text("To see the quorum in a browser, run this and open the address that it prints:", "bold")]
        lines.append(Text(f"   leaderlease ui --endpoints {','.join(self._quorum.endpoints)}", "cyan"))
        for line in [*lines, Text()]:
            self._console.print(line)
