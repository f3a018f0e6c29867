"""Runs kubectl, and turns its messages into errors that say what to do.

kubectl is a subprocess, so every authentication method and proxy of a kubeconfig works. The Kubernetes client for
Python differs from kubectl in both, and is a large dependency that is slow to import.
"""

import asyncio
import contextlib
import json
import re
import shutil
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from leaderlease.base.parsing.values import printable
from leaderlease.cli.plugin.child_processes import child
from leaderlease.errors import ConfigError, ConnectionFailed, LeaderLeaseError, LeaseRefused, conceal

TIMEOUT_S: Final = 60.0
"""How long one kubectl command may take."""
LOGIN_TIMEOUT_S: Final = 300.0
"""How long it may take after a credential plugin has asked the user to log in."""
PROMPT_AFTER_S: Final = 1.0
"""If kubectl still runs this long after it has printed a message, the message is taken for a prompt and shown."""
MESSAGE_BYTES_MAX: Final = 16 << 10
"""How much is kept of the end of kubectl's messages."""
NAMESPACE_DEFAULT: Final = "default"
POD_NAMESPACE: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")

_LOG_LINE: Final = re.compile(r"^(?:[IWEF]\d{4} \d\d:\d\d:\d\d\.\d+ |Warning: ).*\n?", re.MULTILINE)
_PREFIX: Final = re.compile(r"^(?:error: |Error from server(?: \(\w+\))?: )+")
_FORBIDDEN: Final = re.compile(
    r'(?:"(?P<name>[^"]*)" )?is forbidden: User "(?P<user>.*?)" cannot (?P<verb>\w+) resource "(?P<resource>[^"]*)" '
    r'in API group "(?P<group>[^"]*)"(?: in the namespace "(?P<namespace>[^"]*)")?'
)
_BAD_SETTINGS: Final = re.compile(
    r"context .* does not exist|context was not found|cannot locate context|no context exists|Error in configuration"
    r"|error loading config file|invalid configuration|^error: stat |without impersonating a user",
    re.MULTILINE,
)
_NO_CLUSTER: Final = re.compile(
    r"connection to the server|Unable to connect to the server|must be logged in|provide credentials|dial tcp"
)


class KubectlError(LeaderLeaseError):
    """kubectl failed."""


class Forbidden(KubectlError):
    """The user lacks a right, which the message names.

    Attributes:
        user: The user's name, as the API server knows it. Empty if something other than RBAC has refused.
    """

    exit_code = LeaseRefused.exit_code

    def __init__(self, text: str, *, user: str = "") -> None:
        super().__init__(text)
        self.user = user


class NotFound(KubectlError):
    """The object does not exist."""


class Unavailable(KubectlError):
    """kubectl is missing, the cluster does not answer or accept the user, or LeaderLease is not installed in it."""

    exit_code = ConnectionFailed.exit_code


class NoQuorum(Unavailable):
    """The LeaderQuorum does not exist, as after an uninstallation."""


class BadSettings(KubectlError):
    """The kubeconfig or the context cannot be used."""

    exit_code = ConfigError.exit_code


@dataclass(frozen=True, slots=True)
class Kubectl:
    """kubectl with the user's choice of cluster and identity. An empty attribute leaves the choice to kubectl.

    Callers put ``--`` before names that come from users or objects, so that no name is taken for a flag.
    """

    context: str = ""
    kubeconfig: str = ""
    as_user: str = ""
    as_groups: tuple[str, ...] = ()

    @property
    def flags(self) -> list[str]:
        """The flags that each command gets."""
        given = [("kubeconfig", self.kubeconfig), ("context", self.context), ("as", self.as_user)]
        given += [("as-group", group) for group in self.as_groups]
        return [f"--{flag}={value}" for flag, value in given if value]

    async def run(self, *arguments: str) -> bytes:
        """Run a command, and return its output.

        Raises:
            KubectlError: The command failed or did not end in time.
        """
        try:
            async with self.started(*arguments) as process, asyncio.timeout(TIMEOUT_S) as limit:
                assert process.stdout is not None
                output, messages = await asyncio.gather(process.stdout.read(), read_messages(process, limit))
                code = await process.wait()
        except TimeoutError:
            raise Unavailable(
                f"`kubectl {arguments[0]}` got no answer in time; check the connection with `kubectl version`"
            ) from None
        if code:
            raise error_of(messages)
        return output

    async def json(self, *arguments: str) -> Any:
        """Run a command with ``--output=json``, and return the decoded output, or None if there is no output.

        Raises:
            KubectlError: The command failed or did not end in time.
        """
        output = await self.run(arguments[0], "--output=json", *arguments[1:])
        try:
            return json.loads(output) if output.strip() else None
        except ValueError:
            raise KubectlError(f"`kubectl {arguments[0]}` did not print JSON; check which kubectl is in PATH") from None

    async def namespace(self) -> str:
        """Return the namespace that kubectl uses without ``-n``.

        Raises:
            KubectlError: The kubeconfig cannot be used.
        """
        try:
            found = await self.run("config", "view", "--minify", "--output=jsonpath={.contexts[0].context.namespace}")
        except KubectlError as error:
            if "current-context must exist" not in str(error):
                raise
            # In a pod, kubectl works without a kubeconfig.
            found = b""
            with contextlib.suppress(OSError):
                found = POD_NAMESPACE.read_bytes()
        return found.decode(errors="replace").strip() or NAMESPACE_DEFAULT

    @contextlib.asynccontextmanager
    async def started(self, *arguments: str) -> AsyncIterator[asyncio.subprocess.Process]:
        """Start a command, and end it at the end of the block.

        Raises:
            Unavailable: kubectl could not be started.
        """
        program = shutil.which("kubectl")
        if program is None:
            raise Unavailable("kubectl was not found in PATH; install it, or use `leaderlease` with --endpoints")
        async with contextlib.AsyncExitStack() as stack:
            try:
                process = await stack.enter_async_context(child(program, *self.flags, *arguments))
            except OSError as error:
                raise Unavailable(f"could not start {program}: {error.strerror}") from error
            yield process


async def read_messages(process: asyncio.subprocess.Process, limit: asyncio.Timeout | None = None) -> str:
    """Read kubectl's standard error until it closes, and return the end of it.

    Args:
        limit: If given, prompts such as the address of a login page are shown to the user, and extend this timeout.
    """
    assert process.stderr is not None
    kept = b""
    unshown = b""
    while True:
        try:
            async with asyncio.timeout(PROMPT_AFTER_S if unshown and limit is not None else None):
                data = await process.stderr.read(MESSAGE_BYTES_MAX)
        except TimeoutError:
            assert limit is not None
            if prompt := _LOG_LINE.sub("", unshown.decode(errors="replace")):
                print(printable(conceal(prompt)), end="", file=sys.stderr, flush=True)
                limit.reschedule(asyncio.get_running_loop().time() + LOGIN_TIMEOUT_S)
            unshown = b""
            continue
        if not data:
            return kept.decode(errors="replace")
        kept = (kept + data)[-MESSAGE_BYTES_MAX:]
        unshown = (unshown + data)[-MESSAGE_BYTES_MAX:]


def error_of(messages: str) -> KubectlError:
    """Return the error for the messages of a kubectl command that failed."""
    messages = _LOG_LINE.sub("", messages).strip()
    text = _PREFIX.sub("", " ".join(messages.split())) or "it ended without a message"
    if found := _FORBIDDEN.search(text):
        return _forbidden(found.groupdict(""))
    if "(Forbidden)" in messages:
        return Forbidden(text)
    if re.search(r"doesn't have a resource type \"(leader|ll\"|lq\")", text):
        return Unavailable(
            "LeaderLease is not installed in this cluster; check --context, or see `leaderlease help install`"
        )
    if "(NotFound)" in messages or text.endswith('" not found'):
        return NotFound(text)
    if _BAD_SETTINGS.search(messages):
        return BadSettings(f"kubectl: {text}; `kubectl config get-contexts` lists the contexts")
    if _NO_CLUSTER.search(text):
        return Unavailable(f"kubectl cannot use the cluster: {text}")
    return KubectlError(f"kubectl: {text}")


def also_without_nodes(refusal: Forbidden, nodes: KubectlError) -> Forbidden:
    """Return the error for a user who can use neither a LeaderLease nor the nodes."""
    return Forbidden(f"{refusal}; and the nodes cannot be asked: {nodes}")


def _forbidden(parts: dict[str, str]) -> Forbidden:
    resource = ".".join(filter(None, (parts["resource"], parts["group"])))
    name = f' "{parts["name"]}"' if parts["name"] else ""
    where = f"in the namespace {parts['namespace']}" if parts["namespace"] else "in the cluster"
    return Forbidden(
        f'the user "{parts["user"]}" lacks the right to {parts["verb"]} {resource}{name} {where}',
        user=parts["user"],
    )
