"""Hints for errors: what to type instead of a habit from etcdctl, consul or kubectl, and where to get a quorum.

They are no aliases, because the commands differ in more than their names.
"""

import os
import signal
from collections.abc import Iterator, Mapping
from typing import Final

import click

from leaderlease.base.net.reasons import REFUSED
from leaderlease.base.parsing.hosts import is_loopback
from leaderlease.client.transport import pod_directory
from leaderlease.conventions.endpoint import VARIABLE_HOST

HABITS: Final = (
    ("lock elect campaign acquire exec", "run", "run a command under a lease with `{} --lease NS/NAME -- CMD`"),
    ("list ls lease leases leader", "get", "list the leases and their holders with `{}`"),
    ("watch observe events", "get", "follow the changes with `{} --watch`"),
    ("describe explain show history", "why", "explain a lease with `{} NS/NAME`"),
    ("unlock revoke destroy", "release", "free the lease of a holder that has stopped with `{} NS/NAME`"),
    ("resign step-down stepdown move-leader", "transfer", "ask the holder to step down with `{} NS/NAME`"),
    ("create grant session edit", "declare", "set the rules of a lease with `{} NS/NAME`"),
    ("delete del rm", "withdraw", "remove the rules of a lease with `{} NS/NAME`"),
    ("apply snapshot backup restore", "declarations", "export and apply the declarations with `{}`"),
    ("endpoint health alarm info cluster-info", "status", "show the state of the nodes with `{}`"),
    ("member members", "quorum", "show the members with `{} members`"),
    ("compact compaction defrag", "quorum", "drop the vacant leases with `{} compact`"),
    ("agent server serve start", "node", "run a member with `{}`, or a local quorum with `leaderlease dev`"),
    ("put kv txn", "get", "a quorum stores no values, only leases, which `{}` lists"),
    ("--ttl --lease-duration --session-ttl", "--duration", "use {}"),
    ("--timeout --try", "--wait", "use {}"),
    ("--dial-timeout --command-timeout --request-timeout", "--timeout", "use {}"),
    ("--endpoint --server --http-addr --addr --address --host", "--endpoints", "use {}"),
    ("--cacert --ca-file --trusted-ca-file --certificate-authority", "--tls-ca", "use {}"),
    ("--cert --cert-file --client-cert --client-certificate", "--tls-cert", "use {}"),
    ("--key --key-file --client-key", "--tls-key", "use {}"),
    ("--token", "--token-file", "put the token in a file, and use {}"),
    ("-w --write-out --format --json", "--output", "use {}"),
    ("--follow", "--watch", "use {}"),
    ("--data-dir", "--data", "use {}"),
    ("--initial-cluster --retry-join", "--peers", "use {}"),
    ("-n", "--namespace", "use {}"),
    ("-n --namespace", "--endpoints", "a lease is named with its namespace, as NS/NAME"),
    ("-A --all-namespaces", "--prefix", "the list has all namespaces, unless you set {}"),
    ("--kubeconfig --context", "--endpoints", "set {}, or reach a quorum in Kubernetes with `kubectl leaderlease`"),
)
"""The words of other tools, our command or flag, and the hint. The first row applies whose command or flag exists."""
NO_NODE: Final = "to try it out, `leaderlease dev` starts a local quorum, and --endpoints selects other nodes"


def for_command(ctx: click.Context, word: str) -> str:
    """Return the hint for an unknown subcommand, or an empty string."""
    assert isinstance(ctx.command, click.Group)
    offered = ctx.command.list_commands(ctx)
    return next((hint.format(f"{ctx.command_path} {ours}") for ours, hint in _rows(word) if ours in offered), "")


def for_option(ctx: click.Context, flag: str) -> str:
    """Return the hint for an unknown option, or an empty string. It may belong to a subcommand."""
    rows = list(_rows(flag))
    if own := [hint.format(ours) for ours, hint in rows if ours in _flags(ctx.command)]:
        return own[0]
    for command in _subcommands(ctx):
        offered = _flags(command)
        if flag in offered:
            return f"put it after the command, as in `{ctx.command_path} COMMAND {flag}`"
        for ours, hint in rows:
            if ours in offered:
                return f"{hint.format(ours)}; options come after the command"
    return ""


def for_failures(reasons: Mapping[str, str]) -> str:
    """Return a suffix for the error that no endpoint answers, given the reason at each one.

    It is empty unless nothing listens on this machine, and ``leaderlease dev`` could help: not in a pod or on Windows.
    """
    is_in_pod = any(os.environ.get(name) for name in (VARIABLE_HOST, pod_directory.VARIABLE))
    is_absent = bool(reasons) and all(is_loopback(endpoint) and why == REFUSED for endpoint, why in reasons.items())
    return f"; {NO_NODE}" if is_absent and not is_in_pod and hasattr(signal, "SIGCHLD") else ""


def _rows(word: str) -> Iterator[tuple[str, str]]:
    return ((ours, hint) for theirs, ours, hint in HABITS if word.strip() in theirs.split())


def _flags(command: click.Command) -> set[str]:
    return {flag for parameter in command.params for flag in parameter.opts}


def _subcommands(ctx: click.Context) -> Iterator[click.Command]:
    """Yield the direct subcommands. Each is imported only when its turn comes."""
    if isinstance(group := ctx.command, click.Group):
        yield from filter(None, (group.get_command(ctx, name) for name in group.list_commands(ctx)))
