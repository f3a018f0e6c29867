"""The commands of ``kubectl leaderlease``. Most find the lease and its quorum, and call the command of the CLI."""

import asyncio
import contextlib
import dataclasses
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, Final

import click

from leaderlease import cli
from leaderlease.base.parsing.names import parse_lease, split_part
from leaderlease.base.parsing.values import plain_line, refuse
from leaderlease.cli import leases, types
from leaderlease.cli import quorum as cli_quorum
from leaderlease.cli import status as cli_status
from leaderlease.cli import why as cli_why
from leaderlease.cli.connection import Connection
from leaderlease.cli.get import get as get_command
from leaderlease.cli.member_discovery import KnownEndpoints
from leaderlease.cli.output import show
from leaderlease.cli.plugin.access import connect
from leaderlease.cli.plugin.adopt import adopt_workload, manifest
from leaderlease.cli.plugin.advice import Adviser
from leaderlease.cli.plugin.copies import show_copies
from leaderlease.cli.plugin.kubectl import NAMESPACE_DEFAULT, Forbidden, KubectlError, NotFound, also_without_nodes
from leaderlease.cli.plugin.quorums import DEFAULT, LEASES, choose_quorum
from leaderlease.cli.plugin.settings import Settings, shared_options
from leaderlease.cli.plugin.transfer import transfer_by_operator
from leaderlease.cli.plugin.why import explain_in_cluster
from leaderlease.cli.ui import command as cli_ui
from leaderlease.cli.ui.table import FirstStep
from leaderlease.diagnosis.explanation import Explanation
from leaderlease.errors import ConfigError, LeaderLeaseError
from leaderlease.version import __version__

PROGRAM: Final = "kubectl leaderlease"
RESIZED: Final = "the operator adds and removes members, and would undo this change; resize the quorum with `{}`"
LEFT_TO_THE_OPERATOR: Final = {
    "add": f"{RESIZED} (see `leaderlease help resize`)",
    "remove": f"{RESIZED} (see `leaderlease help resize`)",
    "recover": "the operator restarts the nodes for a recovery; `{}` prints the command that starts it "
    "(see `leaderlease help disks`)",
}
"""The subcommands of ``leaderlease quorum`` that would work against the operator, and what to do instead."""
FIRST_STEP: Final = FirstStep(
    "A lease appears here when you create a LeaderLease. The tutorial shows how, and how to label its pods:",
    "leaderlease help tutorial",
)
"""What the page advises while there is no lease."""


def main() -> int:
    """Run one command and return its exit code."""
    # These variables configure ``leaderlease``, perhaps for another quorum. The plugin follows only the kubeconfig.
    for name in [name for name in os.environ if name.startswith("LEADERLEASE_")]:
        del os.environ[name]
    return cli.main(group=root, program=PROGRAM)


def _parameters(command: click.Command, *names: str) -> list[click.Parameter]:
    """Return the named parameters of a command of the CLI."""
    return [parameter for parameter in command.params if parameter.name in names]


@contextlib.contextmanager
def _connection(settings: Settings, about: str = "", *, is_administrator: bool = False) -> Iterator[Connection]:
    """Yield a connection for a command of the CLI, whose coroutines then share the event loop of the forwards.

    Args:
        about: The full name of a lease, or a prefix that ends with a slash, or empty. It chooses the quorum.
    """
    namespace, _, lease = split_part(about)[0].partition("/")
    stack = contextlib.AsyncExitStack()
    with asyncio.Runner() as runner:
        try:
            name = settings.quorum or runner.run(choose_quorum(settings.kubectl, namespace=namespace, lease=lease))
            opening = connect(settings.kubectl, name, is_administrator=is_administrator, timeout_s=settings.timeout_s)
            connection = runner.run(stack.enter_async_context(opening))
            try:
                yield dataclasses.replace(connection, complete=runner.run)
            except LeaderLeaseError as error:
                error.args = (connection.advise(str(error)),)
                raise
        finally:
            runner.run(stack.aclose())


def _call(command: click.Command, about: str = "", *, is_administrator: bool = False, **given: Any) -> None:
    """Call a command of the CLI through forwarded ports."""
    ctx = click.get_current_context()
    settings = ctx.ensure_object(Settings)
    with _connection(settings, about, is_administrator=is_administrator) as connection:
        ctx.invoke(command, connection=connection, output=settings.output, **given)


@contextlib.contextmanager
def _if_forbidden(instead: Callable[[], Coroutine[Any, Any, None]]) -> Iterator[None]:
    """Use the LeaderLease if the user may not reach the nodes. Its copy must not hide that a quorum is down or slow."""
    try:
        yield
    except Forbidden as nodes:
        try:
            asyncio.run(instead())
        except Forbidden as refusal:
            raise also_without_nodes(refusal, nodes) from None


@contextlib.contextmanager
def _lease(settings: Settings, text: str, parse: Callable[[str], str] = parse_lease) -> Iterator[str]:
    """Yield the stored name of a lease. If the command fails, and the user may have meant SET/KEY, say so."""
    text = asyncio.run(settings.full_name(text))
    name = asyncio.run(settings.lease(text, parse))
    first, slash, _ = text.strip().partition("/")
    if slash and not settings.has_namespace(text):
        asyncio.run(_check_set(settings, text, first))
    try:
        yield name
    except KubectlError:
        raise
    except LeaderLeaseError, click.exceptions.Exit:
        if slash and settings.has_namespace(text):
            with contextlib.suppress(LeaderLeaseError):
                asyncio.run(_warn_if_set(settings, first))
        raise


async def _check_set(settings: Settings, text: str, first: str) -> None:
    """Refuse SET/KEY without such a set. It may be a mistaken NAMESPACE/NAME, whose answer would then be wrong."""
    namespace = await settings.chosen_namespace()
    with contextlib.suppress(Forbidden):
        if not await _is_set(settings, namespace, first):
            allowed = f"a lease in the namespace {namespace}, which has no LeaderLease {first} with keys or shards"
            refuse("lease name", text, f"{allowed}; correct the name or -n")


async def _warn_if_set(settings: Settings, first: str) -> None:
    namespace = await settings.chosen_namespace()
    if namespace not in ("", first) and await _is_set(settings, namespace, first):
        cli.warn(f"{first} is read as a namespace; for the set {first} in {namespace}, add -n {namespace}")


async def _is_set(settings: Settings, namespace: str, name: str) -> bool:
    try:
        spec = (await settings.kubectl.json("get", f"--namespace={namespace}", "--", LEASES, name)).get("spec") or {}
    except NotFound:
        return False
    return bool(spec.get("keys") or spec.get("shards"))


@click.group(cls=cli.Program, context_settings=cli.root.context_settings)
@shared_options
@click.version_option(__version__, prog_name="kubectl-leaderlease")
def root() -> None:
    """Show who leads and why, and operate the quorum, with the rights of your kubeconfig.

    A lease is NAME or NAMESPACE/NAME. A key or shard is NAMESPACE/NAME/KEY, or NAME/KEY with -n. Options can come
    before or after the command. `leaderlease help kubectl` says how to grant the rights.
    """


@root.command(short_help=cli.COMMANDS["get"].summary, params=_parameters(get_command, "is_watching"))
@click.argument("name", required=False)
@shared_options
@click.pass_obj
def get(settings: Settings, name: str | None, is_watching: bool) -> None:
    """Show the lease NAME, or list the leases of the namespace.

    For NAME, a majority of the nodes answers. The list and the changes of --watch come from one node and can be
    out of date. WAITING has the candidates of all nodes that answer. With rights in one namespace only, the answer
    comes from the status of its LeaderLeases.

    For a set of keys or shards, NAME lists the held leases, and NAMESPACE/NAME/ also the vacant ones and the seats.
    Scheduled jobs follow in a second table, with their latest period, its result and the latest success.

    \b
    kubectl leaderlease get -A
    kubectl leaderlease get billing -n shop -w
    """
    if name is not None:
        with (
            _lease(settings, name, types.LEASE_OR_PARTS) as lease,
            _if_forbidden(lambda: show_copies(settings, lease, is_watching=is_watching)),
        ):
            _call(get_command, lease, name=lease, is_watching=is_watching)
        return
    namespace = asyncio.run(settings.chosen_namespace())
    prefix = namespace and f"{namespace}/"
    with _if_forbidden(lambda: show_copies(settings, None, is_watching=is_watching)):
        _call(get_command, prefix, name=None, prefix=prefix, is_watching=is_watching)


@root.command(short_help=cli.COMMANDS["why"].summary)
@click.argument("name")
@shared_options
@click.pass_obj
def why(settings: Settings, name: str) -> None:
    """Show who holds the lease NAME, or why nobody does.

    The answer comes from the nodes, the LeaderLease, the pods and their sidecars. With rights in one namespace only, it
    comes from that namespace's objects. `leaderlease help why` lists all reasons.

    The exit code is 0 if somebody leads, 77 if nobody does, 75 without a majority, and 69 if no node answers.
    For a set of keys or shards, it is 0 if the set is healthy, even if it lists a failed job.

    \b
    kubectl leaderlease why billing -n shop
    """
    with _lease(settings, name) as lease:
        cli_why.report(asyncio.run(_explain(settings, lease)), settings.output)


async def _explain(settings: Settings, name: str) -> Explanation:
    namespace, _, lease = split_part(name)[0].partition("/")

    @contextlib.asynccontextmanager
    async def connect_to(named: str) -> AsyncIterator[Connection]:
        # ``named`` is also the default if there is no LeaderLease. The only quorum may have another name.
        chosen = named
        if not settings.quorum and named == DEFAULT:
            chosen = await choose_quorum(settings.kubectl, namespace=namespace, lease=lease)
        async with connect(settings.kubectl, chosen, timeout_s=settings.timeout_s) as connection:
            yield connection

    return await explain_in_cluster(settings.kubectl, name, connect_to, quorum=settings.quorum)


@root.command(short_help=cli.COMMANDS["ui"].summary)
@cli_ui.listen_option
@shared_options
@click.pass_obj
def ui(settings: Settings, listen: tuple[str, int]) -> None:
    """Serve a read-only web page about the quorum and its leases on this machine until Ctrl-C.

    The page lists the leases of the namespace that -n or the context names. If the context's namespace is `default`,
    it lists all leases.

    Open the printed address. It contains a secret, which keeps the other users of this machine out.

    \b
    kubectl leaderlease ui
    kubectl leaderlease ui -n shop --listen 127.0.0.1:0
    """
    namespace = asyncio.run(settings.chosen_namespace())
    prefix = f"{namespace}/" if namespace and (settings.namespace or namespace != NAMESPACE_DEFAULT) else ""
    with _connection(settings, prefix) as connection:

        async def explain(name: str) -> Explanation:
            return await explain_in_cluster(
                settings.kubectl, name, lambda _: contextlib.nullcontext(connection), quorum=settings.quorum
            )

        connection.complete(
            cli_ui.serve_page(
                KnownEndpoints(connection), listen=listen, explain=explain, first_step=lambda: FIRST_STEP, prefix=prefix
            )
        )


@root.command(short_help=cli.COMMANDS["status"].summary)
@shared_options
def status() -> None:
    """Show the state of the node in every pod, and how many more failures the quorum can tolerate.

    ROUND TRIP includes the way through the API server. The exit code is 0 if a majority is available, 75 if there is no
    majority, and 69 if no node is serving clients.
    """
    _call(cli_status.status)


@root.command(short_help=cli.COMMANDS["transfer"].summary, params=_parameters(leases.transfer, "successor", "wait_s"))
@click.argument("name")
@shared_options
@click.pass_obj
def transfer(settings: Settings, name: str, successor: str, wait_s: float) -> None:
    """Ask the holder of the lease NAME to step down, and wait until another candidate holds it.

    This needs the right to edit the LeaderLease, or the administrator's Role. The holder finishes its work first, so it
    decides how long this takes. The exit codes are those of `leaderlease transfer`.

    \b
    kubectl leaderlease transfer billing -n shop --to billing-1
    """
    with (
        _lease(settings, name) as lease,
        _if_forbidden(lambda: transfer_by_operator(settings, lease, plain_line(successor), wait_s)),
    ):
        _call(leases.transfer, lease, is_administrator=True, name=lease, successor=successor, wait_s=wait_s)


@root.command(
    short_help=cli.COMMANDS["verify"].summary, params=[click.Argument(["name"]), *_parameters(leases.verify, "term")]
)
@shared_options
@click.pass_obj
def verify(settings: Settings, name: str, term: int) -> None:
    """Ask a majority of the nodes whether TERM is the current term of the lease NAME.

    Exit code 0: a holder has the lease under this term. 76: the term has ended. Any other: there was no answer.

    \b
    kubectl leaderlease verify billing 7 -n shop
    """
    with _lease(settings, name) as lease:
        _call(leases.verify, lease, name=lease, term=term)


@root.command(short_help="Print what moves a controller's election to the quorum.")
@click.argument("workload")
@shared_options
@click.pass_obj
def adopt(settings: Settings, workload: str) -> None:
    """Find the Lease that WORKLOAD holds, and print the LeaderLease that replaces it. This changes nothing.

    WORKLOAD is deploy/NAME, statefulset/NAME or daemonset/NAME. The output is valid for `kubectl apply -f -`, and its
    comments have all steps in order. If the workload cannot move, the message says why, and the exit code is 1.

    \b
    kubectl leaderlease adopt deploy/my-controller -n shop
    """
    body, steps = asyncio.run(adopt_workload(settings, workload))
    if settings.output in ("json", "name"):
        click.echo(steps, err=True)
        show(settings.output, body, "", ["{namespace}/{name}".format_map(body["metadata"])])
    else:
        click.echo(f"{steps}\n{manifest(body)}".encode())


@root.group(short_help="Show the members, replace one, or compact the quorum.")
@shared_options
def quorum() -> None:
    """Show the members of the quorum, replace one, or compact it. Changes need the administrator's Role.

    To add or remove members, use `kubectl scale leaderquorum`. After the loss of most disks, follow
    `kubectl describe leaderquorum`.
    """


def _offer(command: click.Command, *parameters: str, is_administrator: bool = False) -> None:
    """Add a subcommand of ``leaderlease quorum`` to the plugin, with its help text and the named parameters."""

    @quorum.command(
        command.name,
        help=(command.help or "").replace("leaderlease ", f"{PROGRAM} "),
        short_help=command.short_help,
        params=_parameters(command, *parameters),
    )
    @shared_options
    def offered(**given: Any) -> None:
        _call(command, is_administrator=is_administrator, **given)


def _decline(name: str, text: str) -> None:
    """Add a hidden subcommand that only says what to do instead."""

    @quorum.command(name, hidden=True, context_settings={"ignore_unknown_options": True, "allow_extra_args": True})
    @shared_options
    @click.pass_obj
    def declined(settings: Settings) -> None:
        instead = Adviser(settings.kubectl, settings.quorum or DEFAULT).instead_of(name)
        raise ConfigError(f"quorum {name}: {text.format(instead)}")


_offer(cli_quorum.members)
_offer(cli_quorum.quorum_status)
_offer(cli_quorum.replace, "name", "dry_run", is_administrator=True)
_offer(cli_quorum.compact, "above", "dry_run", is_administrator=True)
_offer(cli_quorum.confirm_locks, "era", is_administrator=True)
for _name, _text in LEFT_TO_THE_OPERATOR.items():
    _decline(_name, _text)
