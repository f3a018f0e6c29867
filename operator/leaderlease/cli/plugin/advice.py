"""Rewrites the commands that messages recommend, so that they work for a user of the plugin.

The messages come from the commands of the CLI and from the nodes, which do not know how they were reached. Only
the commands are matched, never the words around them.
"""

import re
import shlex
from dataclasses import dataclass
from typing import Final

from leaderlease.cli.plugin.kubectl import Kubectl
from leaderlease.cli.plugin.quorums import DEFAULT

_OFFERED: Final = re.compile(
    r"(?<!kubectl )(?<!-- )(?<![\w/-])leaderlease "
    r"(?=(?:get|why|status|transfer|verify|quorum (?:members|status|replace|compact|confirm-locks))\b)"
)
_OPERATORS_JOB: Final = re.compile(r"`leaderlease quorum (recover|add|remove)\b[^`]*`")


@dataclass(frozen=True, slots=True)
class Adviser:
    """Call it with a message. The new commands keep the user's context and quorum, so they reach the same nodes."""

    kubectl: Kubectl
    quorum: str

    def __call__(self, text: str) -> str:
        """Return ``text`` with the commands of the plugin and of kubectl. A second call changes nothing."""
        quorum = [] if self.quorum == DEFAULT else [f"--quorum={self.quorum}"]
        plugin = shlex.join(["kubectl", "leaderlease", *self.kubectl.flags, *quorum])
        text = text.replace("`leaderlease get`", "`leaderlease get -A`")
        text = _OPERATORS_JOB.sub(lambda found: f"`{self.instead_of(found[1])}`", text)
        return _OFFERED.sub(lambda _: f"{plugin} ", text)

    def instead_of(self, subcommand: str) -> str:
        """Return the kubectl command that takes the place of ``quorum add``, ``remove`` or ``recover``."""
        words = ("describe",) if subcommand == "recover" else ("scale", "--replicas=N")
        return shlex.join(["kubectl", *self.kubectl.flags, words[0], "leaderquorum", self.quorum, *words[1:]])
