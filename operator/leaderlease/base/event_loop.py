"""Chooses the event loop of a node and of the load generator: uvloop if it is usable, otherwise asyncio's.

uvloop is an extra, because uvicorn and others switch to it as soon as it is installed. So another package may have
installed it, in any version. A node starts even then, because it needs uvloop only for speed.
"""

import asyncio
import re
from collections.abc import Callable
from typing import Final, NamedTuple

UVLOOP_MIN: Final = (0, 23)
"""The floor of the extra ``node``. Earlier versions can close a descriptor that is already in use again."""


class Loop(NamedTuple):
    """A kind of event loop.

    Attributes:
        name: ``uvloop`` or ``asyncio``.
        factory: Creates a loop of this kind.
        fault: Why the installed uvloop cannot be used. Empty if it is used, or is not installed.
    """

    name: str
    factory: Callable[[], asyncio.AbstractEventLoop]
    fault: str = ""


def choose_loop() -> Loop:
    """Return uvloop if it is installed, recent enough and able to create a loop. Otherwise return asyncio's loop."""
    try:
        import uvloop

        version: str = vars(uvloop)["__version__"]
        if tuple(map(int, re.findall(r"\d+", version))) >= UVLOOP_MIN:
            uvloop.new_event_loop().close()
            return Loop("uvloop", uvloop.new_event_loop)
        fault = f"uvloop {version} is older than {'.'.join(map(str, UVLOOP_MIN))}"
    except Exception as error:  # noqa: BLE001  (a damaged installation can raise anything)
        is_absent = isinstance(error, ModuleNotFoundError) and error.name == "uvloop"
        fault = "" if is_absent else f"uvloop does not work ({type(error).__name__}: {error})"
    return Loop("asyncio", asyncio.new_event_loop, fault)
