"""Leads from a public object, such as a ``Lease``, to the internal object that does its work."""

from typing import Self
from weakref import WeakValueDictionary

_by_public: "WeakValueDictionary[tuple[type, int], Internal]" = WeakValueDictionary()


class Internal:
    """An object that a public object holds. Its names are for this package, and are not promised to applications."""

    def __init__(self, public: object) -> None:
        self._public = public  # So no other object gets its ID while the entry exists.
        _by_public[type(self), id(public)] = self

    @classmethod
    def of(cls, public: object) -> Self:
        """Return the instance that a public object holds. Any thread may call this.

        Code that can run in a finalizer must keep the result from earlier, because weak references are cleared first.
        """
        found = _by_public[cls, id(public)]
        assert isinstance(found, cls)
        return found
