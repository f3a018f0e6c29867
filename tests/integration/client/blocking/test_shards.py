"""The blocking client's ``shards`` against real nodes."""

import signal
import sys
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from leaderlease import blocking
from support.holder_fixtures import own_nodes
from support.processes import Quorum
from support.waiting import PATIENCE_S, until

__all__ = ["own_nodes"]


@pytest.fixture
def client(own_nodes: Quorum) -> Iterator[blocking.Client]:
    with blocking.connect(own_nodes.endpoints) as made:
        yield made


def declare(client: blocking.Client, shards: int) -> str:
    name = f"shop/{uuid.uuid4()}"
    client.declare(name, shards=shards, duration="1h")
    return name


def is_held(client: blocking.Client, name: str) -> bool:
    info = client.get(name)
    return info is not None and info.holder is not None


@contextmanager
def exit_at_signal() -> Iterator[None]:
    previous = signal.signal(signal.SIGUSR1, lambda *_: sys.exit())
    try:
        yield
    finally:
        signal.signal(signal.SIGUSR1, previous)


def test_candidates_share_shards_and_close_releases_them(own_nodes: Quorum, client: blocking.Client) -> None:
    name = declare(client, 4)
    owners: dict[int, str] = {}
    leases = []

    def work(shard: int, lease: blocking.Lease) -> None:
        assert (owners.setdefault(shard, lease.identity), lease.shard_count) == (lease.identity, 4)
        leases.append(lease)
        lease.ending.wait()
        del owners[shard]

    def share(own: blocking.Client, who: str) -> None:
        with own:
            own.shards(name, who, work)

    clients = {who: blocking.connect(own_nodes.endpoints) for who in "ab"}
    with ThreadPoolExecutor() as pool:
        calls = [pool.submit(share, own, who) for who, own in clients.items()]
        try:
            until("both own two", lambda: sorted(owners.values()) == [*"aabb"])
            clients["a"].close()
            until("b owns all", lambda: sorted(owners.values()) == [*"bbbb"])
        finally:
            for own in clients.values():
                own.close()
    assert [call.result() for call in calls] == [None, None]
    assert all(lease.is_released for lease in leases)


@pytest.mark.parametrize("is_repeated", [False, True])
def test_ctrl_c_never_releases_a_shard_before_its_work_has_returned(client: blocking.Client, is_repeated: bool) -> None:
    name = declare(client, 1)
    main = threading.get_ident()
    seen = []

    def work(shard: int, lease: blocking.Lease) -> None:
        signal.pthread_kill(main, signal.SIGINT)
        lease.ending.wait(PATIENCE_S)
        until("the seat is free", lambda: not is_held(client, f"{name}/seat-0"))
        if is_repeated:
            signal.pthread_kill(main, signal.SIGINT)
            lease.lost.wait(PATIENCE_S)
        seen.append((lease, is_held(client, lease.name)))

    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            client.shards(name, "a", work)
    finally:
        signal.signal(signal.SIGINT, previous)
    [(lease, was_held)] = until("the work ends", lambda: seen) if is_repeated else seen
    assert (was_held, lease.lost.is_set(), lease.is_released) == (True, is_repeated, not is_repeated)


def test_exit_of_the_work_reaches_the_caller_and_spares_the_client(client: blocking.Client) -> None:
    name = declare(client, 3)
    with pytest.raises(SystemExit):
        client.shards(name, "a", lambda shard, lease: sys.exit(3) if shard == 2 else lease.ending.wait())
    assert client.acquire(f"{name}/2", "b", timeout=PATIENCE_S).release()


@pytest.mark.parametrize("cause", ["signal", "work"])
def test_h23_exit_lets_all_shards_expire_however_their_work_ends(
    client: blocking.Client, cause: str, caplog: pytest.LogCaptureFixture
) -> None:
    name = declare(client, 3)
    main = threading.get_ident()
    leases = []
    all_work = threading.Barrier(3)

    def work(shard: int, lease: blocking.Lease) -> None:
        leases.append(lease)
        lease.check(need=30)
        all_work.wait(PATIENCE_S)
        if shard == 0 and cause == "work":
            sys.exit()
        if shard == 0:
            signal.pthread_kill(main, signal.SIGUSR1)
        lease.ending.wait(PATIENCE_S)
        if shard == 1:
            raise blocking.LeaseLost("the work gives up")

    with exit_at_signal(), pytest.raises(SystemExit):
        client.shards(name, "a", work)
    assert [("expire" in lease.reason, is_held(client, lease.name)) for lease in leases] == [(True, True)] * 3
    until("the warning is logged", lambda: "all shards" in caplog.text)
    assert caplog.text.count("check(need)") == 1


def test_h23_exit_ends_the_wait_of_a_shard_whose_work_has_failed(
    client: blocking.Client, caplog: pytest.LogCaptureFixture
) -> None:
    name = declare(client, 1)
    main = threading.get_ident()

    def work(shard: int, lease: blocking.Lease) -> None:
        lease.check(need=600)
        raise ValueError("broken")

    def interrupt() -> None:
        try:
            until("the shard waits", lambda: "check(need)" in caplog.text)
        finally:
            signal.pthread_kill(main, signal.SIGUSR1)

    with exit_at_signal(), ThreadPoolExecutor() as pool:
        interrupted = pool.submit(interrupt)
        with pytest.raises(SystemExit):
            client.shards(name, "a", work)
    interrupted.result()
    assert is_held(client, f"{name}/0")
    assert "broken" in caplog.text


def test_async_work_is_refused(client: blocking.Client) -> None:
    async def work(shard: int, lease: blocking.Lease) -> None:
        await lease.ending.wait()

    with pytest.raises(blocking.ConfigError, match="work"):
        client.shards("shop/queues", "a", work)
