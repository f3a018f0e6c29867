"""A candidate in its own process, which tests can pause and kill. It logs its view of the lease to a file.

    python holder.py --endpoints HOST:PORT,... --lease NS/NAME --log FILE [...]

Each line is an ``Event`` of ``support.checkers.history``, written with one ``write``. A renewal is recorded when the
SDK applies it, so the log covers all the time in which the client considers its lease valid.

When the client stops acting as the holder, it logs an ``UNBELIEVE`` event before it releases the lease. That event has
``until_ms`` set if the client lost the lease instead of giving it up.
"""

import argparse
import asyncio
import json
import os
import random
import signal
import time

import leaderlease
from leaderlease.client.campaigner import Campaigner
from support.fence import FencedResource
from support.renewals import tell_renewals

ASK_PERIOD_S = 0.2
WRITE_PERIOD_S = 0.05


def boot_ms() -> float:
    """Read CLOCK_BOOTTIME."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) / 1e6


class Log:
    """Appends events to the log file."""

    def __init__(self, path: str, lease: str) -> None:
        self._fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        self._lease = lease
        self.last_ms = 0.0

    def note(self, kind: str, nonce: str, term: int = 0, until_ms: float = 0.0, at_ms: float | None = None) -> None:
        at_ms = self.last_ms = boot_ms() if at_ms is None else at_ms
        fields = {"at_ms": at_ms, "kind": kind, "lease": self._lease, "nonce": nonce, "term": term}
        os.write(self._fd, (json.dumps({**fields, "until_ms": until_ms}) + "\n").encode())


class Waking:
    """Logs the remaining validity when the process resumes after SIGSTOP.

    The handler runs before the event loop processes pending messages, so they cannot affect the result.
    """

    def __init__(self, log: Log) -> None:
        self.lease: leaderlease.Lease | None = None
        self._log = log
        signal.signal(signal.SIGCONT, self._woke)

    def _woke(self, number: int, frame: object) -> None:
        lease, now = self.lease, boot_ms()
        if lease is not None:
            self._log.note("woke", lease.nonce, lease.term, now + lease.remaining() * 1000, at_ms=now)


async def work(lease: leaderlease.Lease, resource: FencedResource | None, hold_s: float) -> None:
    """Write to the resource until the lease is lost, a step-down is requested, or ``hold_s`` has passed."""
    ends = [asyncio.ensure_future(event.wait()) for event in (lease.lost, lease.step_down_requested)]
    deadline = time.monotonic() + hold_s
    try:
        while (left_s := deadline - time.monotonic()) > 0:
            if resource is not None:
                await asyncio.to_thread(resource.write, lease)
            pause_s = left_s if resource is None else min(left_s, WRITE_PERIOD_S)
            wait_s = None if pause_s == float("inf") else pause_s
            done, _ = await asyncio.wait(ends, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
            if done:
                return
    finally:
        for end in ends:
            end.cancel()


class Requests:
    """Logs each request for the lease, with the nonce that the client has created, before it is sent."""

    def __init__(self, client: leaderlease.Client, log: Log) -> None:
        campaigner = Campaigner.of(client)
        self._log, self._start, self._nonce = log, campaigner.start_campaign, ""
        campaigner.start_campaign = self._start_and_note

    def note(self, kind: str) -> None:
        """Log an event of the latest request."""
        self._log.note(kind, self._nonce)

    def _start_and_note(self, *args, **kwargs):
        started = self._start(*args, **kwargs)
        self._nonce = started.holder.nonce
        self.note("asked")
        return started


async def campaign(args: argparse.Namespace, client: leaderlease.Client, log: Log, waking: Waking) -> None:
    """Acquire, hold and release the lease in a loop, or only once with ``--once``."""
    resource = FencedResource(args.resource, args.lease) if args.resource else None
    shortest_s, longest_s = args.hold
    chance = random.Random(args.seed)
    requests = Requests(client, log)
    while True:
        if args.ask:
            lease = await ask(args, client, requests)
        else:
            lease = await client.acquire(args.lease, args.identity, duration=args.duration)
        at_ms = boot_ms()
        log.note("believe", lease.nonce, lease.term, at_ms + lease.remaining() * 1000, at_ms=at_ms)
        waking.lease = lease
        try:
            hold_s = shortest_s if shortest_s == float("inf") else chance.uniform(shortest_s, longest_s)
            await work(lease, resource, hold_s)
        finally:
            # Log the stop before releasing, so that it is always recorded before the next holder's grant.
            log.note("unbelieve", lease.nonce, lease.term, boot_ms() if lease.lost.is_set() else 0.0)
            why = lease.reason or (lease.step_down_requested.is_set() and "asked to step down") or "it has held enough"
            print(f"{log.last_ms:.3f} {lease.name} term {lease.term} ends: {why}", flush=True)
            waking.lease = None
            await lease.release()
        if args.once:
            return


async def ask(args: argparse.Namespace, client: leaderlease.Client, requests: Requests) -> leaderlease.Lease:
    """Poll for the lease instead of waiting in the queue. After an unknown outcome, the SDK abandons the nonce."""
    while True:
        try:
            answer = await client.try_acquire(args.lease, args.identity, duration=args.duration, timeout=2.0)
        except leaderlease.OutcomeUnknown:
            requests.note("unknown")
            continue
        except (leaderlease.QuorumUnavailable, leaderlease.ConnectionFailed) as error:
            print(f"{args.lease} is asked for again: {error}", flush=True)
        else:
            if isinstance(answer, leaderlease.Lease):
                return answer
            requests.note("denied")
        await asyncio.sleep(ASK_PERIOD_S)


async def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--endpoints", required=True)
    parser.add_argument("--lease", required=True)
    parser.add_argument("--log", required=True)
    parser.add_argument("--identity", default="somebody")
    parser.add_argument("--duration", default="1s")
    parser.add_argument("--resource", default="")
    parser.add_argument("--hold", nargs=2, type=float, default=(float("inf"), float("inf")), help="seconds")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--ask", action="store_true")
    parser.add_argument("--once", action="store_true")
    for name in ("cert", "key", "ca"):
        parser.add_argument(f"--tls-{name}")
    args = parser.parse_args()
    tls = (args.tls_cert, args.tls_key, args.tls_ca) if args.tls_ca else None
    log = Log(args.log, args.lease)
    tell_renewals(lambda c, until_ms, at_ms: log.note("renewed", c.holder.nonce, c.term, until_ms, at_ms))
    waking = Waking(log)
    async with leaderlease.connect(args.endpoints, name=args.identity, wait=60.0, tls=tls) as client:
        running = asyncio.ensure_future(campaign(args, client, log, waking))
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)
        await asyncio.wait({running})
        if not running.cancelled():
            running.result()


if __name__ == "__main__":
    asyncio.run(main())
