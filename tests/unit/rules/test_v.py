"""Tests that vacant leases may leave a node's memory without a term, a promise or a timer being lost (V1 to V5)."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from leaderlease.errors import InvariantViolated
from leaderlease.node.engine.core.vacant import EXPIRED_KEPT_MS
from leaderlease.node.engine.grants.carried_values import CONFIRMED, LOCKS_KEY
from leaderlease.node.engine.members.catchup import DIGEST_PERIOD_MS
from leaderlease.node.engine.requests.auth import KEYS_KEY, encode_keys
from leaderlease.paxos.acceptor import Acceptor, Persist, Record
from leaderlease.paxos.ballot import ZERO, Ballot, first_counter
from leaderlease.paxos.buckets import bucket_of, hash_of
from leaderlease.paxos.copies import Copy
from leaderlease.paxos.lease import Value, digest
from leaderlease.paxos.membership import Member, encode_configuration
from leaderlease.paxos.messages import (
    Accept,
    BucketPage,
    Copied,
    CopyPage,
    CopyRequest,
    Moved,
    Nack,
    Peek,
    Prepare,
    Renew,
    Renewed,
    RenewItem,
    SyncRequest,
)
from leaderlease.paxos.reconfiguration import is_superseded, to_write
from leaderlease.paxos.register import LEASE
from leaderlease.paxos.unloaded import Unloaded
from leaderlease.wire.session import Spec, WatchRequest
from support.core import ALICE, BOB
from support.nodes import JWKS, KEY, NAME, Cluster, declare, holding, nowhere, of_kind
from support.traffic import Traffic
from support.vacant import (
    filled,
    in_memory,
    keep_in_memory,
    names,
    next_term,
    on_disk,
    release,
    released_record,
    sweep,
)

BALLOT = Ballot(13, "1", 1)
VALUE = Value(1, ALICE)
EXPIRED = Record(KEY, BALLOT, BALLOT, VALUE, expired=True)


@pytest.fixture(autouse=True)
def _none_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    keep_in_memory(monkeypatch, 0)


def _compare_twice(cluster: Cluster) -> None:
    cluster.run(2 * DIGEST_PERIOD_MS + 5_000)


# --- V1 ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("restarted", ["", "123"])
def test_v1_term_of_a_lease_that_is_only_on_disk_is_not_repeated(restarted: str) -> None:
    cluster = Cluster()
    release(cluster)
    sweep(cluster)
    for member in restarted:
        cluster.restart(member)
    assert [in_memory(cluster, member) for member in "123"] == [[], [], []]
    assert next_term(cluster) == 2


def test_v1_single_node_reads_the_lease_for_its_own_ballot() -> None:
    cluster = Cluster(1)
    release(cluster)
    sweep(cluster)
    assert (in_memory(cluster, 1), next_term(cluster, member=1)) == ([], 2)


@pytest.mark.parametrize("message", [Prepare(1, KEY, BALLOT, ""), Accept(1, KEY, BALLOT, VALUE), Peek(1, KEY, 1)])
def test_v1_acceptor_stops_rather_than_treat_a_lease_on_disk_as_new(message: Prepare | Accept | Peek) -> None:
    unloaded = Unloaded()
    assert unloaded.takes(released_record(NAME))
    acceptor = Acceptor(1, [], 0, 0, unloaded=unloaded, is_stored=KEY.__eq__)
    with pytest.raises(InvariantViolated, match="before it was read from disk"):
        acceptor.handle("1", message, 0)


@pytest.mark.parametrize("was_held", [True, False])
def test_v1_promise_is_kept_while_the_lease_is_only_on_disk(was_held: bool) -> None:
    cluster = Cluster()
    release(cluster, NAME if was_held else "shop/other")
    high, low = Ballot(900, "2", 1), Ballot(800, "1", 1)
    cluster.send("2", "3", Prepare(1, KEY, high, ""))
    sweep(cluster)
    assert in_memory(cluster, 3) == []
    cluster.holds = of_kind(Nack)
    cluster.send("1", "3", Accept(1, KEY, low, Value(2, BOB)))
    cluster.run(10)
    assert cluster.held == [("3", "1", Nack(KEY, low, high))]


@pytest.mark.parametrize("duration_ms", [60_000, None])
def test_v1_held_lease_stays_in_memory_also_after_a_restart(duration_ms: int | None) -> None:
    cluster = Cluster()
    holding(cluster, 1, duration_ms)
    sweep(cluster)
    cluster.restart(2)
    assert [in_memory(cluster, member) for member in "123"] == [[NAME]] * 3
    assert next_term(cluster) is None


def test_v1_lease_with_a_timer_or_an_unfinished_write_may_not_leave_memory() -> None:
    acceptor = Acceptor(1, [released_record(NAME)], 0, 0)
    allowed = [acceptor.may_unload(KEY)]
    (persist,) = acceptor.handle("1", Accept(1, KEY, BALLOT, Value(2, BOB)), 0)
    allowed.append(acceptor.may_unload(KEY))
    acceptor.persisted(persist.record, 0)
    assert [*allowed, acceptor.may_unload(KEY)] == [True, False, False]


# --- V2 ----------------------------------------------------------------------------------------------------------


def test_v2_expired_lease_leaves_memory_and_gets_no_timer_at_a_restart() -> None:
    cluster = Cluster()
    holding(cluster, 1, 5_000).cut()
    cluster.run(5_000 + EXPIRED_KEPT_MS - 100)
    assert in_memory(cluster, 2) == [NAME]
    sweep(cluster)
    for member in "123":
        cluster.restart(member)
    assert (in_memory(cluster, 2), next_term(cluster)) == ([], 2)


def test_v2_member_does_not_renew_a_value_that_its_disk_shows_as_expired() -> None:
    acceptor = Acceptor(1, [EXPIRED], 0, 0)
    renew = Renew(1, 7, "1", 1, (RenewItem(KEY, BALLOT.counter, digest(VALUE)),))
    assert (acceptor.renew(renew, 0), acceptor.count_held(0)) == (Renewed(7, nacked=(0,)), 0)


def test_v2_repeated_accept_removes_the_note_before_it_starts_the_timer() -> None:
    acceptor = Acceptor(1, [EXPIRED], 0, 0)
    assert acceptor.handle("1", Accept(1, KEY, BALLOT, VALUE), 0) == [Persist(replace(EXPIRED, expired=False))]


def test_v2_new_epoch_does_not_make_an_expired_value_renewable() -> None:
    acceptor = Acceptor(1, [EXPIRED], 0, 0)
    acceptor.open(2, {}, 0)
    acceptor.carry_timers({KEY: 0}, 0)
    assert acceptor.registers[KEY].since is None


def test_v2_note_is_removed_before_a_new_epoch_gives_the_lease_a_timer() -> None:
    written = to_write(Acceptor(1, [EXPIRED], 0, 0), {KEY: Copied(KEY, BALLOT, VALUE)})
    assert list(written) == [replace(EXPIRED, expired=False)]


def test_v2_note_that_a_new_epoch_has_removed_is_written_again_when_the_lease_leaves_memory() -> None:
    unloaded = Unloaded()
    assert unloaded.takes(EXPIRED)
    acceptor = Acceptor(1, [], 0, 0, unloaded=unloaded, is_stored=KEY.__eq__)
    acceptor.load(EXPIRED)
    assert acceptor.unload(KEY) == (EXPIRED, False)
    acceptor.load(EXPIRED)
    acceptor.open(2, {KEY: Copied(KEY, BALLOT, VALUE)}, 0, ends_ms={KEY: 0})
    assert acceptor.unload(KEY) == (EXPIRED, True)


# --- V3 ----------------------------------------------------------------------------------------------------------


def test_v3_hash_and_bucket_are_those_of_the_first_release_that_compares_them() -> None:
    entry = Copied(KEY, BALLOT, VALUE, released=True, is_vacant=True)
    assert (bucket_of(KEY), f"{hash_of(entry):032x}") == (1114, "fffba32c0a4dd190f946af72c02563a9")


def test_v3_hash_covers_ballot_value_release_and_vacancy() -> None:
    entry = Copied(KEY, BALLOT, VALUE)
    changes = [{"key": "l/a/b"}, {"ballot": ZERO}, {"value": Value(2)}, {"released": True}, {"is_vacant": True}, {}]
    assert len({hash_of(replace(entry, **change)) for change in changes}) == len(changes)


def test_v3_member_that_lacks_a_lease_gets_it_before_it_opens_the_next_epoch() -> None:
    """Member 3 is the only one that stays, and the others have the lease only on disk."""
    cluster = filled(20, at="12")
    assert cluster.change(1, remove="12", run_ms=5_000).step == ""
    assert on_disk(cluster, 3) == dict.fromkeys(names(20), 1)
    assert next_term(cluster, names(20)[-1], member=3) == 2


def test_v3_copy_that_the_sums_have_not_confirmed_opens_no_epoch() -> None:
    cluster = filled(20, at="12")
    cluster.loses = of_kind(BucketPage)
    cluster[1].membership.propose(_without_1_and_2(cluster), lambda chosen: None)
    cluster.run(3_000)
    assert (cluster[3].membership.known.epoch, cluster[3].driver.epoch) == (2, 1)
    cluster.loses = nowhere
    cluster.run(8_000)
    assert (cluster[3].driver.epoch, len(on_disk(cluster, 3))) == (2, 20)


def _without_1_and_2(cluster: Cluster) -> bytes:
    return encode_configuration(cluster.configuration.next([Member("3", "3", "3:7401")]))


def test_v3_equal_members_exchange_no_lease_that_is_only_on_disk() -> None:
    cluster = filled(20)
    sent = []
    cluster.loses = lambda source, target, message: bool(sent.append(message))
    assert cluster.change(1, remove="3").step == ""
    _compare_twice(cluster)
    entries = [entry.key for page in sent if isinstance(page, CopyPage | BucketPage) for entry in page.entries]
    assert [key for key in entries if key.startswith(LEASE)] == []


def test_v3_member_catches_up_on_leases_that_the_others_have_only_on_disk() -> None:
    cluster = Cluster()
    cluster.crash(3)
    for name in names(10):
        release(cluster, name)
    sweep(cluster)
    cluster.restart(3)
    _compare_twice(cluster)
    assert on_disk(cluster, 3) == dict.fromkeys(names(10), 1)


def _unlock(cluster: Cluster) -> None:
    cluster[1].client().release(ALICE, name="shop/locked")


def _write(key: str, body: bytes) -> Callable[[Cluster], None]:
    return lambda cluster: cluster[1].sessions.declarations.write(key, body, lambda term, code, text: None)


MISSED: dict[str, tuple[str, Callable[[Cluster], object]]] = {
    "declaration": (f"s/{NAME}", lambda cluster: declare(cluster, Spec(5_000, mode="Paused"))),
    "withdrawal": (f"s/{NAME}", lambda cluster: declare(cluster, None)),
    "token keys": (KEYS_KEY, _write(KEYS_KEY, encode_keys("https://issuer", "leaderlease", JWKS))),
    "confirmation of an era": (LOCKS_KEY, _write(LOCKS_KEY, CONFIRMED)),
    "permanent lock": ("l/shop/new", lambda cluster: holding(cluster, 1, None, name="shop/new").cut()),
    "end of a permanent lock": ("l/shop/locked", _unlock),
    "lease": (KEY, release),
}


@pytest.mark.parametrize("kind", MISSED)
@pytest.mark.parametrize("vacant", [0, 20])
@pytest.mark.parametrize("has_restarted", [False, True])
def test_v3_member_gets_every_kind_of_register_that_it_has_missed(kind: str, vacant: int, has_restarted: bool) -> None:
    """The members have differed for so long that they will not read all registers again for more than a minute."""
    key, change = MISSED[kind]
    cluster = filled(vacant)
    declare(cluster, Spec(5_000))
    holding(cluster, 1, None, name="shop/locked").cut()
    if has_restarted:
        cluster.restart(3)
    cluster[3].driver.acceptor.digest ^= 1
    cluster[3].driver.acceptor.sums.add(LEASE, 1)
    cluster.run(6 * DIGEST_PERIOD_MS + 1_000)
    cluster.loses = of_kind(object, target="3")
    change(cluster)
    cluster.run(100)
    assert cluster[3].disk.records.get(key, EXPIRED).value != cluster[1].disk.records[key].value
    cluster.loses = nowhere
    _compare_twice(cluster)
    assert cluster[3].disk.records[key].value == cluster[1].disk.records[key].value


def test_v3_members_that_keep_different_leases_in_memory_fetch_nothing_while_they_are_equal() -> None:
    cluster = filled(20)
    cluster[1].client().tell(WatchRequest(request=1, prefix=names(1)[0], is_exact=True, since=0))
    _compare_twice(cluster)
    assert in_memory(cluster, 1) != in_memory(cluster, 2)
    sent = Traffic(cluster, of_kind(SyncRequest, BucketPage))
    _compare_twice(cluster)
    assert sent.messages == []


def test_v3_copy_that_began_during_a_compaction_is_confirmed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Member 3 drops two leases after it has compared them with a page, and before it learns of the next epoch."""
    keep_in_memory(monkeypatch, 2)
    cluster = filled(30)
    cluster.compact(run_ms=400)
    late = cluster[3]
    late.membership.compaction._is_awaited = lambda: True
    cluster.run(6_000)
    cluster.loses = lambda source, target, message: target == "3"
    known = late.membership.known
    cluster[1].membership.propose(encode_configuration(known.next(known.members[::2])), lambda chosen: None)
    cluster.run(100)
    cluster.crash(2)
    cluster.loses, cluster.holds = of_kind(Moved), of_kind(CopyPage)
    late.membership.copying.ask("1")
    cluster.run()
    late.driver.on_message("1", cluster.held.pop()[2])
    late.driver.vacant.delete(late.membership.compaction._drop_loaded([LEASE + name for name in names(2)]))
    cluster.loses = cluster.holds = nowhere
    late.driver.on_message("1", Moved(cluster[1].membership.known))
    cluster.run(8_000)
    assert (late.driver.epoch, on_disk(cluster, 3)) == (3, {})


# --- V4 ----------------------------------------------------------------------------------------------------------


def test_v4_learner_stores_vacant_leases_at_once_and_keeps_none_in_memory() -> None:
    cluster = filled(30)
    cluster.add_learner(4)
    sweep(cluster)
    assert (on_disk(cluster, 4), in_memory(cluster, 4)) == (dict.fromkeys(names(30), 1), [])
    assert cluster.change(1, add="4", remove="123").step == ""
    assert next_term(cluster, names(30)[7], member=4) == 2


def test_v4_member_that_missed_a_compaction_drops_its_leases_before_it_opens() -> None:
    cluster = filled(30)
    cluster.crash(3)
    assert cluster.compact(run_ms=6_000).step == ""
    cluster.restart(3)
    differing = []
    for _ in range(5_000):
        cluster.run(1)
        differing += [len(one.copy.differing) for one in cluster[3].membership.copying._followed.values()]
    assert (cluster[3].driver.epoch, on_disk(cluster, 3), cluster[3].driver.acceptor.vacant) == (2, {}, 0)
    assert max(differing) < 10


@pytest.mark.parametrize(
    ("epochs", "members", "is_closed", "expected"),
    [
        ((2, 2), "123", True, True),
        ((2, 1), "123", True, False),
        ((2, 2), "123", False, False),
        ((2, 1), "13", True, False),
    ],
)
def test_v4_member_changes_no_register_while_somebody_may_need_it_as_a_source(
    epochs: tuple[int, int], members: str, is_closed: bool, expected: bool
) -> None:
    first = Cluster().configuration
    target = first.next([one for one in first.members if one.uuid in members])
    own, copies = Acceptor(1, [], 0, 0), {"1": Copy(), "2": Copy()}
    own.is_closed = is_closed
    copies["1"].epoch, copies["2"].epoch = epochs
    assert is_superseded(own, "3", target, copies) is expected


@pytest.mark.parametrize(("known", "expected"), [(2, [CopyPage, Moved]), (3, [Moved])])
def test_v4_member_that_has_missed_a_whole_epoch_is_no_source_for_it(known: int, expected: list[type]) -> None:
    """It may take over leases from the members of epoch 3, which need not include those that still wait for epoch 2."""
    cluster = filled(3)
    configuration = cluster.configuration
    while configuration.epoch < known:
        configuration = configuration.next(configuration.members)
    cluster.loses = lambda source, target, message: True
    cluster[3].membership.move_to(configuration)
    cluster.run(10)
    cluster.loses, cluster.holds = nowhere, of_kind(CopyPage, Moved)
    cluster[3].driver.on_message("2", CopyRequest(1, 0, epoch=2, wants_sums=False))
    assert [type(message) for _, _, message in cluster.held] == expected


# --- V5 ----------------------------------------------------------------------------------------------------------


def test_v5_member_that_restarted_during_a_compaction_drops_the_rest_later() -> None:
    cluster = filled(30)
    cluster.compact(run_ms=400)
    assert cluster[3].driver.epoch == 2
    cluster.restart(3)
    assert len(on_disk(cluster, 3)) == 30
    cluster.run(6_000)
    assert (on_disk(cluster, 3), next_term(cluster, names(30)[0])) == ({}, 2)


def test_v5_member_keeps_a_lease_of_this_epoch_that_another_member_has_missed() -> None:
    cluster = filled(5)
    cluster.compact(run_ms=6_000)
    cluster.loses = lambda source, target, message: target == "3" and isinstance(message, Accept | BucketPage)
    release(cluster)
    _compare_twice(cluster)
    assert [on_disk(cluster, member) for member in "123"] == [{NAME: 2}, {NAME: 2}, {}]


@pytest.mark.parametrize(
    ("change", "floor", "expected"),
    [
        ({}, 1, True),
        ({}, 0, False),
        ({"released": False}, 1, False),
        ({"promised": Ballot(first_counter(2) + 1, "1", 1)}, 1, False),
    ],
)
def test_v5_only_an_untouched_vacant_lease_below_the_floor_is_left_over(
    change: dict[str, object], floor: int, expected: bool
) -> None:
    acceptor = Acceptor(2, [replace(released_record(NAME), **change)], 0, 0)
    assert acceptor.is_left_over(KEY, floor) is expected


def test_v5_value_of_this_epoch_is_not_left_over_after_a_restart() -> None:
    """The ceiling hides the promise."""
    ballot = Ballot(first_counter(2) + 1, "1", 1)
    acceptor = Acceptor(2, [Record(KEY, ballot, ballot, VALUE, released=True)], first_counter(2) + 100, 0)
    assert not acceptor.is_left_over(KEY, 1)


# --- K9 ----------------------------------------------------------------------------------------------------------


def test_k9_compaction_drops_the_leases_that_are_only_on_disk_and_repeats_no_term() -> None:
    cluster = filled(30)
    for member in "123":
        cluster[member].disk.records[KEY] = released_record(NAME, term=9)
        cluster.restart(member)
    done = cluster.compact(run_ms=6_000)
    assert (done.step, done.vacant, done.floor) == ("", 0, 9)
    assert ([on_disk(cluster, member) for member in "123"], next_term(cluster)) == ([{}, {}, {}], 10)


@pytest.mark.parametrize(
    ("change", "floor", "dropped"),
    [({}, 1, [KEY]), ({}, 0, []), ({"promised": Ballot(first_counter(2) + 1, "1", 1)}, 1, [])],
)
def test_k9_lease_on_disk_is_dropped_only_if_it_is_untouched_and_below_the_floor(
    change: dict[str, object], floor: int, dropped: list[str]
) -> None:
    acceptor = Acceptor(1, [], 0, 0)
    acceptor.open(2, {}, 0, is_compacting=True)
    assert acceptor.drop_unloaded([replace(released_record(NAME), **change)], floor) == dropped
