"""``leaderlease get``: shows, lists and watches leases."""

import asyncio
import contextlib
import shlex
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

import click
import msgspec

from leaderlease.base.parsing.names import split_part
from leaderlease.base.parsing.times import format_duration
from leaderlease.base.parsing.values import plain_line
from leaderlease.cli import sets, types
from leaderlease.cli.connection import (
    Connection,
    complete_lease,
    connection_options,
)
from leaderlease.cli.jobs import show_jobs
from leaderlease.cli.output import NOTHING, Stream, Table, age, clock_time, output_option, show, show_table
from leaderlease.diagnosis.explanation import JobListing
from leaderlease.diagnosis.holders import as_of, last_known, with_sessions, without_session
from leaderlease.diagnosis.jobs import read_jobs
from leaderlease.diagnosis.sets import NAMED_MAX, kind_of
from leaderlease.diagnosis.stalls import find_stall
from leaderlease.errors import (
    LeaderLeaseError,
    QuorumUnavailable,
)
from leaderlease.paxos.lease import Holder
from leaderlease.wire.spec import Spec

if TYPE_CHECKING:
    from leaderlease.client.sdk import Client
    from leaderlease.wire.session import LeaseInfo, Transition

HOLDER_COLUMN: Final = 24
NAME_COLUMN: Final = 32
TERM_COLUMN: Final = 13
"""Column widths for ``get --watch``, in characters. Longer values are not truncated."""


@click.command()
@click.argument("name", required=False, type=types.LEASE_OR_PARTS, shell_complete=complete_lease)
@click.option("-w", "--watch", "is_watching", is_flag=True, help="Then show each change until you press Ctrl-C.")
@click.option(
    "--prefix", default="", type=types.PREFIX, help="Show only leases whose names begin with this, such as shop/."
)
@connection_options
@output_option
def get(name: str | None, is_watching: bool, prefix: str, connection: Connection, output: str) -> None:
    """Show the lease NAME, or list all leases if NAME is omitted.

    For NAME, a majority of the nodes answers. The list and the changes of --watch come from one node and can be
    out of date: use `leaderlease verify` before you act on them. A line `resync` says that changes may be missing.

    For a set of keys or shards, NAME lists the held leases, and NAME/ also the vacant ones and the seats.
    Scheduled jobs follow in a second table, with their latest period, its result and the latest success.

    \b
    leaderlease get
    leaderlease get shop/billing -o json
    leaderlease get --prefix shop/ -w
    """
    if name is not None and prefix:
        raise click.UsageError("NAME and --prefix are mutually exclusive", click.get_current_context())
    if name is not None and name.endswith("/"):
        prefix = name
        name = None
    if is_watching:
        connection.run(lambda client: _watch(client, name, prefix, output))
    elif name is not None:
        _show_lease(connection, name, output)
    else:
        _show_list(connection, prefix, output)


def _show_lease(connection: Connection, name: str, output: str) -> None:
    async def read(client: Client) -> tuple[list[LeaseInfo], Spec | None, JobListing, str]:
        found = await _read_current(client, name)
        # A holder from before the name became a set continues (P4).
        spec = None if found and found[0].holder else await sets.read_spec(client, name)
        if spec is None or not spec.is_set:
            return found, spec, await _read_jobs(client, name, is_shown=output == "table"), ""
        jobs = _read_jobs(client, f"{name}/", is_shown=spec.keys and output != "name")
        listing, parts = await asyncio.gather(jobs, client.list(f"{name}/", recent=True))
        return sets.held_among(parts, spec), spec, listing, await _trouble_of_owners(client, spec, parts)

    found, spec, listing, trouble = connection.run(read)
    mode = f", and its mode is {spec.mode}" if spec is not None and spec.mode != "Active" else ""
    if spec is not None and spec.is_set:
        click.echo(plain_line(f"{name} is a set of {kind_of(spec)}{mode}; held: {len(found)}{trouble}"), err=True)
        found = _add_candidates(connection, found, lambda client: _awaited(client, f"{name}/"))
        show_items(output, found, {}, listing, is_summary=False)
        return
    found = _add_candidates(connection, found, lambda client: _get(client, name))
    specs = {name: spec} if spec is not None else {}
    if name in listing.jobs:
        show_items(output, found, specs, JobListing({name: listing.jobs[name]}, listing.note), is_summary=False)
    elif found:
        show(output, found[0], lease_table(found, specs), [name])
        _report_disconnected(connection, found)
    else:
        parent, part = split_part(name)
        lists = f"`leaderlease get {parent}/` lists the" if part else "`leaderlease get` lists all"
        raise LeaderLeaseError(
            f"{name}: the lease has never been held{mode}; {lists} leases that have been held, "
            f"and `leaderlease why {shlex.quote(name)}` explains this one"
        )


async def _trouble_of_owners(client: Client, spec: Spec, parts: list[LeaseInfo]) -> str:
    """Return a clause about shards that have an owner on which probably nobody works, or an empty string."""
    try:
        stall = await find_stall(client, spec.shards, parts, round(time.time() * 1_000)) if spec.shards else None
    except LeaderLeaseError as error:
        return f"; could not check whether the owners still work: {error}"
    return f"; {stall.message}" if stall is not None else ""


async def _read_current(client: Client, name: str) -> list[LeaseInfo]:
    """Read a lease from a majority. Without one, the error names the last known holder."""
    from leaderlease.client.queries import read_last_held, read_with_session

    try:
        info = await read_with_session(client, name)
    except QuorumUnavailable as error:
        with contextlib.suppress(LeaderLeaseError, TimeoutError):
            if last := await asyncio.wait_for(read_last_held(client, name), sets.TIMEOUT_S):
                error.args = (f"{error}; {last_known(last)}",)
        raise
    return [info] if info is not None else []


def _show_list(connection: Connection, prefix: str, output: str) -> None:
    """List leases. Only the table has rows for sets, because programs take each item and name for a lease."""

    async def read(client: Client) -> tuple[list[LeaseInfo], dict[str, Spec], JobListing, str]:
        jobs = _read_jobs(client, prefix, is_shown=output != "name")
        listing, found = await asyncio.gather(jobs, client.list(prefix))
        found, note = await with_sessions(client, found) if output != "name" else (found, "")
        return found, await sets.read_declared(client, prefix), listing, note

    found, specs, listing, note = connection.run(read)
    of_sets = sets.sets_among(specs)
    found = [info for info in found if info.holder is not None or info.name not in of_sets]
    found = _add_candidates(connection, found, lambda client: _awaited(client, prefix))
    if not (found or of_sets or listing.jobs) and output == "table":
        where = f" that begin with {prefix!r}" if prefix else ""
        click.echo(f"no leases{where} have been held yet", err=True)
    show_items(output, found, specs, listing, is_summary=prefix.count("/") <= 1)
    _report_disconnected(connection, found)
    if note:
        click.echo(plain_line(note), err=True)
    if of_sets:
        click.echo(connection.advise(f"to list the leases of a set, name it: leaderlease get {min(of_sets)}"), err=True)


def _report_disconnected(connection: Connection, found: list[LeaseInfo]) -> None:
    """Say since when the holders of the first such permanent locks have no session."""
    for info in [info for info in found if info.is_connected is False][:NAMED_MAX]:
        clause = without_session(holder_name(info.holder), info.disconnected_ms)
        steps = connection.advise(f"`leaderlease why {shlex.quote(info.name)}`")
        click.echo(plain_line(f"{info.name}: {clause}. It may still work; {steps} says what to do"), err=True)


def show_items(
    output: str, found: list[LeaseInfo], specs: dict[str, Spec], listing: JobListing, *, is_summary: bool
) -> None:
    """Print leases, and then jobs. ``-o name`` has only the leases."""
    if output != "table":
        show(output, {"items": found, "jobs": listing.if_known}, "", [info.name for info in found])
    else:
        table = lease_table(found, specs)
        if table.rows:
            show_table(table)
        if listing.jobs:
            if table.rows:
                click.echo()
            show_jobs(listing.jobs, is_summary=is_summary)
    if listing.note:
        click.echo(plain_line(listing.note), err=True)


async def _read_jobs(client: Client, prefix: str, *, is_shown: bool) -> JobListing:
    return await read_jobs(client, prefix) if is_shown else JobListing()


async def _get(client: Client, name: str) -> list[LeaseInfo]:
    info = await client.get(name)
    return [info] if info is not None else []


async def _awaited(client: Client, prefix: str) -> list[LeaseInfo]:
    from leaderlease.client.queries import list_awaited

    return await list_awaited(client, prefix)


def _add_candidates(
    connection: Connection, found: list[LeaseInfo], read: Callable[[Client], Awaitable[list[LeaseInfo]]]
) -> list[LeaseInfo]:
    """If the connection has all nodes, ``read`` the leases at each, and add the candidates that wait there."""
    if not found or not connection.has_all_nodes:
        return found

    async def ask(endpoint: str) -> dict[str, LeaseInfo]:
        try:
            async with asyncio.timeout(connection.timeout_s), connection.connected([endpoint]) as client:
                return {info.name: info for info in await read(client)}
        except LeaderLeaseError, TimeoutError:
            return {}

    async def ask_all() -> list[dict[str, LeaseInfo]]:
        return await asyncio.gather(*map(ask, connection.endpoints))

    nodes = connection.complete(ask_all())
    return [_with_candidates(info, [node[info.name] for node in nodes if info.name in node]) for info in found]


def _with_candidates(info: LeaseInfo, views: list[LeaseInfo]) -> LeaseInfo:
    """Return ``info`` with the candidates from the nodes' ``views`` of the same lease."""
    return msgspec.structs.replace(
        info,
        candidates=tuple(name for view in views or [info] for name in view.candidates),
        unready=tuple(name for view in views or [info] for name in view.unready),
    )


async def _watch(client: Client, name: str | None, prefix: str, output: str) -> None:
    stream = change_stream(output)
    spec = await sets.read_set(client, name) if name else None
    if spec is not None:
        click.echo(f"{name} is a set of {kind_of(spec)}; watching its leases", err=True)
        name = f"{name}/"
    elif not name and (specs := await sets.read_sets(client, prefix)):
        click.echo(f"the leases of a set are shown only if you name it, such as {min(specs)}", err=True)
    async for change in client.watch(name or f"{prefix}*", recent=spec is not None):
        show_change(stream, change)


def change_stream(output: str) -> Stream:
    """Return the stream of ``get --watch``."""
    columns = (("TIME", 12), ("LEASE", NAME_COLUMN), ("EVENT", 11), ("TERM", TERM_COLUMN), ("HOLDER", HOLDER_COLUMN))
    return Stream(output, columns)


def show_change(stream: Stream, change: Transition) -> None:
    """Print one line of ``get --watch``."""
    cells = (clock_time(change.at_ms), change.name, _event(change), str(change.term), holder_name(change.holder))
    stream.show(change, cells, change.name)


def _event(change: Transition) -> str:
    if change.kind == "state":
        return "held" if change.holder is not None else "vacant"
    return change.kind


def lease_table(found: list[LeaseInfo], specs: dict[str, Spec]) -> Table:
    """Return the table of ``get``, with a row for each lease, and for each set among the declarations."""
    columns = ("NAME", "STATE", "HOLDER", "TERM", "DURATION", "REMAINING", "HELD FOR", "WAITING")
    rows = [_row(info, specs.get(info.name)) for info in found]
    rows += [_set_row(name, spec) for name, spec in sets.sets_among(specs).items()]
    return Table(columns, rows, shrinking=("WAITING",), together=4)


def _set_row(name: str, spec: Spec) -> tuple[str, ...]:
    state = _with_mode(kind_of(spec), spec)
    return (name, state, NOTHING, NOTHING, format_duration(spec.duration_ms), NOTHING, NOTHING, NOTHING)


def _with_mode(state: str, spec: Spec | None) -> str:
    return state if spec is None or spec.mode == "Active" else f"{state},{spec.mode}"


def _row(info: LeaseInfo, spec: Spec | None) -> tuple[str, ...]:
    if (last := info.last_held) is not None:
        state, holder = "unknown" if info.holder is None else info.state, f"{last.holder} ({as_of(last)})"
        return (info.name, state, holder, str(last.term), format_duration(info.duration_ms), *(NOTHING,) * 3)
    state = f"{info.state},NoSession" if info.is_connected is False else info.state
    is_held = info.holder is not None
    remaining = "never ends" if info.duration_ms is None else NOTHING
    if info.remaining_ms is not None:
        remaining = f"{info.remaining_ms / 1000:.1f}s"
    return (
        info.name,
        state if is_held else _with_mode(state, spec),
        holder_name(info.holder),
        str(info.term),
        format_duration(info.duration_ms),
        remaining if is_held else NOTHING,
        age(info.acquired_at_ms) if is_held and info.acquired_at_ms else NOTHING,
        ", ".join(info.candidates) or NOTHING,
    )


def holder_name(holder: Holder | None) -> str:
    """Return the cell for a holder."""
    return holder.name if holder is not None else NOTHING
