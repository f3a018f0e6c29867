"""A candidate process for ``leaderlease demo`` that prints its events as JSON lines.

    python -m leaderlease.cli.demo.candidate NAME IDENTITY DURATION ENDPOINT...

The process acquires the lease only once. It reads the commands ``report`` and ``release`` from standard input, and
exits at end of input.
"""

import asyncio
import sys
import time

import msgspec

import leaderlease

CONNECT_WAIT_S = 10.0
"""How long the candidate retries its first connection."""


class Event(msgspec.Struct, omit_defaults=True):
    """An event reported by a candidate process.

    Attributes:
        kind: ``asking``, ``elected``, ``report``, ``lost``, ``released``, or ``failed``.
        at_s: The time of the event on CLOCK_MONOTONIC, which is shared by all processes on a machine.
        endpoint: The node that the candidate is connected to, or empty if it is disconnected.
        remaining_s: How many more seconds the lease is valid.
        text: A human-readable reason for a ``lost`` or ``failed`` event.
    """

    kind: str
    at_s: float
    endpoint: str = ""
    term: int = 0
    remaining_s: float = 0.0
    text: str = ""


def _write_event(
    kind: str, *, at_s: float | None = None, endpoint: str = "", term: int = 0, remaining_s: float = 0.0, text: str = ""
) -> None:
    event = Event(
        kind=kind,
        at_s=time.monotonic() if at_s is None else at_s,
        endpoint=endpoint,
        term=term,
        remaining_s=remaining_s,
        text=text,
    )
    sys.stdout.buffer.write(msgspec.json.encode(event) + b"\n")
    sys.stdout.buffer.flush()


async def campaign(name: str, identity: str, duration: str, endpoints: list[str]) -> None:
    """Acquire the lease and hold it until a ``release`` command arrives, printing each event to standard output."""
    commands = await _commands()
    async with leaderlease.connect(endpoints, name=identity, wait=CONNECT_WAIT_S) as client:
        _write_event("asking", endpoint=client.endpoint)
        lease = await client.acquire(name, identity, duration=duration)
        _write_event("elected", endpoint=client.endpoint, term=lease.term, remaining_s=lease.remaining())
        lost = asyncio.create_task(lease.lost.wait())
        while True:
            command = asyncio.create_task(commands.readline())
            await asyncio.wait({lost, command}, return_when=asyncio.FIRST_COMPLETED)
            if lost.done():
                _write_event("lost", term=lease.term, text=lease.reason)
                return
            match command.result().strip():
                case b"report":
                    _write_event("report", endpoint=client.endpoint, term=lease.term, remaining_s=lease.remaining())
                case b"release":
                    # The work has ended; after the next line, this process no longer believes that it leads.
                    at_s = time.monotonic()
                    await lease.release()
                    _write_event("released", at_s=at_s, term=lease.term)
                    return
                case b"":
                    return


async def _commands() -> asyncio.StreamReader:
    reader = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    return reader


def main() -> None:
    """Run one candidate from the command line."""
    name, identity, duration, *endpoints = sys.argv[1:]
    try:
        asyncio.run(campaign(name, identity, duration, endpoints))
    except leaderlease.LeaderLeaseError as error:
        _write_event("failed", text=str(error))
        sys.exit(error.exit_code)


if __name__ == "__main__":
    main()
