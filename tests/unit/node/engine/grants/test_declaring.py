"""How nodes write, look up and list lease declarations, including with lost messages and concurrent writers."""

import msgspec
import pytest

from leaderlease.node.engine.core.client_session import SPEC
from leaderlease.node.engine.core.driver import ATTEMPT_MAX_MS, ATTEMPT_TIMEOUT_MS
from leaderlease.node.engine.core.reads import READ_MAX_MS
from leaderlease.node.engine.grants import declarations
from leaderlease.node.engine.grants.declarations import ASKED_MAX, AUTOMATIC, UNDECLARED_TTL_MS, WRITE_MAX_MS
from leaderlease.paxos.ballot import Ballot
from leaderlease.paxos.messages import Accept, Peek, Peeked, Prepare
from leaderlease.wire.session import Spec
from support.nodes import NAME, Cluster, Filter, holding, nowhere, of_kind
from support.refusals import names
from support.traffic import Traffic, deliver_held

OLD, NEW = Spec(1_000), Spec(2_000)
End = tuple[int, str, str]


def _declare(cluster: Cluster, spec: Spec | None, after: int | None = None, at: int = 1, name: str = NAME) -> list[End]:
    ends: list[End] = []
    cluster[at].sessions.declarations.declare(name, spec, lambda *end: ends.append(end), after)
    cluster.run()
    return ends


def _look_up(cluster: Cluster, name: str = NAME, **options: bool) -> list[tuple[Spec | None, str]]:
    found: list[tuple[Spec | None, str]] = []
    cluster[3].sessions.declarations.look_up(name, lambda *answer: found.append(answer), **options)
    cluster.run()
    return found


def _failed(ends: list[End], code: str, *what: str) -> None:
    assert [end[:2] for end in ends] == [(0, code)]
    names(ends[0][2], *what)


def test_declaration_generation_keeps_increasing_across_withdrawal_and_restart() -> None:
    """A withdrawn declaration leaves a tombstone that keeps its generation (R7)."""
    cluster = Cluster()
    assert cluster[1].sessions.declarations.generation(NAME) == 0
    assert _declare(cluster, OLD) + _declare(cluster, None) == [(1, "", ""), (2, "", "")]
    holding(cluster)
    cluster.restart(1)
    known = cluster[1].sessions.declarations
    assert (known.declared, known.generation(NAME)) == ({}, 2)
    assert _declare(cluster, NEW, after=2) == [(3, "", "")]


@pytest.mark.parametrize(("spec", "after"), [(NEW, 0), (NEW, 5), (OLD, 5)])
def test_write_with_wrong_expected_generation_is_rejected(spec: Spec, after: int) -> None:
    """The error names both generations, and the stored declaration is unchanged."""
    cluster = Cluster()
    _failed(_declare(cluster, spec, 5), "refused", NAME, "generation 0", "replaces 5")
    _declare(cluster, OLD)
    _failed(_declare(cluster, spec, after), "refused", NAME, "generation 1", f"replaces {after}")
    assert _look_up(cluster) == [(OLD, "")]


def test_write_retried_at_another_node_is_applied_only_once() -> None:
    """The retry succeeds because it finds an identical declaration already stored."""
    cluster = Cluster()
    assert _declare(cluster, OLD, 0) == _declare(cluster, OLD, 0, at=2) == [(1, "", "")]


def test_delayed_write_does_not_overwrite_newer_declaration() -> None:
    """A write may replace only the generation that it read."""
    cluster = Cluster()
    cluster.loses = of_kind(Prepare, source="1")
    delayed = _declare(cluster, OLD)
    _declare(cluster, NEW, at=2)
    cluster.loses = nowhere
    cluster.run(2 * ATTEMPT_TIMEOUT_MS)
    _failed(delayed, "unknown", "generation 1")
    assert _look_up(cluster) == [(NEW, "")]


def test_identical_concurrent_declarations_are_merged_into_one_write() -> None:
    """A request gets a retryable error if it conflicts with the write, or if too many requests are already waiting."""
    cluster = Cluster()
    cluster.holds = of_kind(Prepare)
    equal = [_declare(cluster, OLD, 0)]
    _failed(_declare(cluster, NEW, 0), "unknown", NAME)
    _failed(_declare(cluster, OLD, 1), "unknown", NAME)
    equal += [_declare(cluster, OLD, 0) for _ in range(ASKED_MAX - 1)]
    _failed(_declare(cluster, OLD, 0), "unknown", NAME)
    deliver_held(cluster)
    assert equal == [[(1, "", "")]] * ASKED_MAX


def test_declaring_a_lease_fails_without_starting_a_ballot_if_no_majority_is_reachable() -> None:
    """The test covers both unresponsive and disconnected members."""
    cluster = Cluster()
    sent = Traffic(cluster, of_kind(Prepare), lost=of_kind(Peek))
    ends = _declare(cluster, OLD)
    cluster.run(READ_MAX_MS)
    _failed(ends, "quorum", "1 of 3")
    cluster.crash(2)
    cluster.crash(3)
    _failed(_declare(cluster, OLD, 0), "quorum", "1 of 3")
    assert not sent.messages


@pytest.mark.parametrize("lost", [of_kind(Prepare), of_kind(Accept)], ids=["prepare", "accept"])
def test_node_reports_an_unknown_outcome_when_writing_a_declaration_times_out(lost: Filter) -> None:
    cluster = Cluster()
    cluster.loses = lost
    ends = _declare(cluster, OLD)
    cluster.run(WRITE_MAX_MS - 1)
    assert not ends
    cluster.run(ATTEMPT_MAX_MS)
    _failed(ends, "unknown", NAME, "1 of 3")


def test_write_backs_off_between_ballots() -> None:
    """The backoff is random so that two writers stop preempting each other."""
    cluster = Cluster()
    sent = Traffic(cluster, of_kind(Prepare, target="2"), lost=of_kind(Prepare))
    _declare(cluster, OLD)
    cluster.run(2 * ATTEMPT_TIMEOUT_MS)
    assert sent.times_ms == [0, ATTEMPT_TIMEOUT_MS + 1 + declarations.WRITE_BACKOFF_MS // 2]


def test_node_applies_its_own_write_even_if_local_acceptor_rejected_it() -> None:
    """The write succeeds because the other two members form a majority."""
    cluster = Cluster()
    cluster.holds = of_kind(Prepare)
    ends = _declare(cluster, OLD)
    cluster[1].driver.on_message("2", Prepare(1, SPEC + NAME, Ballot(900, "2", 1), ""))
    deliver_held(cluster)
    assert (ends, cluster[1].sessions.declarations.declared) == ([(1, "", "")], {NAME: OLD})


@pytest.mark.parametrize("undeclared", [None, AUTOMATIC])
def test_node_finds_missed_declaration_after_negative_cache_expires(undeclared: Spec | None) -> None:
    """Later lookups use the cached declaration, unless the caller requests a majority read."""
    cluster = Cluster()
    cluster[3].sessions.declarations.is_automatic = undeclared is not None
    cluster.loses = of_kind(Accept, target="3")
    assert _look_up(cluster) == [(undeclared, "")]
    _declare(cluster, OLD)
    cluster.run(UNDECLARED_TTL_MS - 1)
    assert _look_up(cluster) == [(undeclared, "")]
    cluster.run(1)
    assert _look_up(cluster) == [(OLD, "")]
    _declare(cluster, NEW)
    assert _look_up(cluster) + _look_up(cluster, is_sure=True) == [(OLD, ""), (NEW, "")]


def test_declaring_a_lease_invalidates_its_negative_cache_entry() -> None:
    """After the declaration is withdrawn, the next lookup reads from a majority again."""
    cluster = Cluster()
    _look_up(cluster)
    _declare(cluster, OLD)
    _declare(cluster, None)
    cluster.loses = of_kind(Accept, target="3")
    _declare(cluster, NEW)
    assert _look_up(cluster) == [(NEW, "")]


def test_cache_of_undeclared_names_is_cleared_when_full(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(declarations, "UNDECLARED_MAX", 2)
    cluster = Cluster()
    sent = Traffic(cluster, of_kind(Peek, target="1"))
    for name in "abaca":
        _look_up(cluster, name)
    assert [peek.key for peek in sent.messages] == [SPEC + name for name in "abca"]


def test_lease_is_not_treated_as_undeclared_when_its_declaration_cannot_be_read() -> None:
    """Falling back to auto-declare would admit candidates that the stored lease declaration excludes."""
    cluster = Cluster()
    cluster.loses = of_kind(Peek)
    found = _look_up(cluster)
    cluster.run(READ_MAX_MS)
    assert [spec for spec, _ in found] == [None]
    names(found[0][1], "1 of 3")


def test_slow_read_does_not_restore_outdated_lease_declaration() -> None:
    """The newer declaration arrives while the replies to the read are in transit (H21)."""
    cluster = Cluster()
    _declare(cluster, OLD)
    cluster.holds = of_kind(Peeked, target="3")
    found = _look_up(cluster, is_sure=True)
    _declare(cluster, NEW)
    deliver_held(cluster)
    assert found == [(NEW, "")]


def test_change_callback_fires_only_when_lease_declaration_has_changed() -> None:
    """Each callback makes the node recheck all candidates of the lease."""
    cluster = Cluster()
    known = cluster[2].sessions.declarations
    announced: list[Spec | None] = []
    cluster[2].engine.on_declared = lambda name, was_set: announced.append(known.declared.get(name))
    for spec in (None, OLD, OLD, NEW, None):
        _declare(cluster, spec)
    assert announced == [OLD, NEW, None]


@pytest.mark.parametrize(("room", "pages"), [(0, "a b c d"), (2, "ab cd"), (3, "abc d"), (4, "abcd")])
def test_pagination_lists_each_declaration_once_in_name_order(
    monkeypatch: pytest.MonkeyPatch, room: int, pages: str
) -> None:
    """Each page contains at least one entry, even if that entry exceeds the page size."""
    monkeypatch.setattr(declarations, "PAGE_BYTES_MAX", room * len(b"shop/a" + msgspec.msgpack.encode(OLD)))
    cluster = Cluster(1)
    for name in ("shop/d", "shop/b", "web/a", "shop/a", "shop/c"):
        _declare(cluster, OLD, name=name)
    after = ""
    for letters in pages.split():
        page, after = cluster[1].sessions.declarations.page("shop/", after)
        assert page == tuple((f"shop/{letter}", OLD) for letter in letters)
    assert after == ""


def test_undecodable_declaration_is_logged_with_lease_name_and_cause(caplog: pytest.LogCaptureFixture) -> None:
    cluster = Cluster(1)
    cluster[1].sessions.declarations.write(SPEC + NAME, msgspec.msgpack.encode(7), lambda *end: None)
    cluster.run()
    names(caplog.text, NAME, "`int`")


def test_f7_status_reports_the_longest_duration_ever_declared_including_lock_delay() -> None:
    cluster = Cluster()
    for spec, longest_ms in ((Spec(None), 0), (Spec(2_000, 500), 2_500), (OLD, 2_500), (None, 2_500)):
        _declare(cluster, spec)
        assert cluster[2].sessions.status().longest_grant_ms == longest_ms


def test_list_of_leases_is_updated_whenever_a_lease_is_declared_or_withdrawn() -> None:
    cluster = Cluster(1)
    for spec in (None, OLD, NEW, None, None):
        _declare(cluster, spec)
        assert cluster[1].sessions.declarations.page("", "") == (((NAME, spec),) if spec else (), "")


def test_new_epoch_discards_only_declarations_that_were_never_chosen() -> None:
    cluster = Cluster()
    _declare(cluster, OLD)
    known = cluster[1].sessions.declarations
    register = cluster[1].register(SPEC + NAME)
    known.learn(SPEC + "shop/unchosen", register.accepted, register.value)
    assert len(known.page("", "")[0]) == 2
    cluster.compact()
    assert known.page("", "") == (((NAME, OLD),), "")
