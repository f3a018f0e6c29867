"""Finds the key or shard that a request names."""

from collections.abc import Collection, Iterable

from leaderlease.base.http.messages import HttpError
from leaderlease.base.parsing.names import stored_name
from leaderlease.base.parsing.values import refuse
from leaderlease.errors import ConfigError
from leaderlease.sidecar.config import SidecarConfig


def needing_full_names(config: SidecarConfig) -> set[str]:
    """Return the sets of keys that have the name of one of the sidecar's namespaces.

    A key can contain slashes, so some of their short names would read as full ones, and lock another key. All are
    refused, so that a program fails at its first call, and not at its first such key.
    """
    namespaces = {name.partition("/")[0] for name in (*config.leases, *config.locks, *config.shards)}
    return {name for name in config.locks if name.partition("/")[2] in namespaces}


class SetNames:
    """The names of some sets, which a request may give with or without the namespace.

    Args:
        only_full: The sets whose parts must be named with the namespace.
    """

    def __init__(self, names: Iterable[str], *, only_full: Collection[str]) -> None:
        self._names = {alias: name for name in names for alias in (name, name.partition("/")[2])}
        self._only_full = only_full

    def find_set(self, text: str) -> str:
        """Return the full name for ``namespace/set`` or ``set``. It is empty if no set matches."""
        return self._names.get(text, "")

    def find_part(self, text: str) -> str:
        """Return the stored name for ``namespace/set/part``, or else ``set/part``. It is empty if no set matches.

        Raises:
            HttpError: The key is invalid, or the name is short and its set takes only full ones.
        """
        for slashes in (2, 1):
            *parent, part = text.split("/", slashes)
            alias = "/".join(parent)
            if name := self.find_set(alias):
                try:
                    if alias != name and name in self._only_full:
                        refuse("name", text, f"a full name, as {name}/KEY, because {alias} is also a namespace")
                    return stored_name(f"{name}/{part}")
                except ConfigError as error:
                    raise HttpError(400, str(error)) from None
        return ""
