"""Finds the key or shard that a request names."""

from collections.abc import Iterable

from leaderlease.errors import ConfigError
from leaderlease.http.messages import HttpError
from leaderlease.parsing.names import stored_name


class SetNames:
    """The names of some sets, which a request may give with or without the namespace."""

    def __init__(self, names: Iterable[str]) -> None:
        self._names = {alias: name for name in names for alias in (name, name.partition("/")[2])}

    def __contains__(self, text: str) -> bool:
        return text in self._names

    def find_part(self, text: str) -> str:
        """Return the stored name for ``namespace/set/part``, or else ``set/part``. It is empty if no set matches.

        Raises:
            HttpError: The key is invalid.
        """
        for slashes in (2, 1):
            *parent, part = text.split("/", slashes)
            if name := self._names.get("/".join(parent)):
                try:
                    return stored_name(f"{name}/{part}")
                except ConfigError as error:
                    raise HttpError(400, str(error)) from None
        return ""
