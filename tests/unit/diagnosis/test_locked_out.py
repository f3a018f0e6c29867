"""What a node remembers of refused connections, and what ``why`` makes of it."""

from msgspec.structs import replace

from leaderlease.diagnosis import causes
from leaderlease.diagnosis.explain import explain
from leaderlease.diagnosis.explanation import Leader
from leaderlease.diagnosis.facts import Facts, LeaseFacts
from leaderlease.diagnosis.locked_out import NOTED_MS, REMEDIES
from leaderlease.node.engine.requests.refusals import CLIENTS_KEPT_MS, CLIENTS_MAX, LOG_MS, RefusedClients
from leaderlease.wire.session.queries import RefusedClient
from support.refusals import names

VACANT = Facts(name="shop/a", lease=LeaseFacts(spec=None, is_automatic=True))


def test_refusal_is_logged_again_after_a_minute_and_forgotten_after_ten() -> None:
    now_ms = [0]
    refused = RefusedClients(lambda: now_ms[0])
    assert [refused.add("h", causes.TOKEN_REFUSED, f"expired {age} s ago") for age in (99, 100)] == [True, False]
    now_ms[0] = LOG_MS
    assert refused.add("h", causes.TOKEN_REFUSED, "expired 160 s ago")
    now_ms[0] += 5
    assert refused.recent() == (RefusedClient("h", causes.TOKEN_REFUSED, "expired 160 s ago", age_ms=5),)
    now_ms[0] = LOG_MS + CLIENTS_KEPT_MS
    assert refused.recent() == ()


def test_many_hosts_and_long_reasons_take_bounded_room() -> None:
    refused = RefusedClients(lambda: 0)
    logged = [refused.add(f"10.0.0.{host}", causes.TOKEN_REFUSED, "x\n" * 10_000) for host in range(100)]
    assert sum(logged) == len(refused.recent()) == CLIENTS_MAX
    assert refused.recent()[-1].host == "10.0.0.99"
    assert all(len(one.text) <= 512 and one.text.isprintable() for one in refused.recent())


def test_latest_refusal_leads_the_advice_and_each_host_is_named_once() -> None:
    old = RefusedClient("10.0.0.1", causes.TOKEN_REFUSED, "old token", age_ms=5 * NOTED_MS)
    new = RefusedClient("10.0.0.2", causes.CERTIFICATE_REFUSED, "old certificate", age_ms=1_000)
    other = RefusedClient("10.0.0.3", causes.REQUEST_REFUSED, "shutting down")
    facts = replace(VACANT, refused_clients=(("a", old), ("a", other), ("b", new), ("c", new)))
    answer = explain(facts)
    assert (answer.reason, answer.command) == (causes.NO_CANDIDATE, explain(VACANT).command)
    names(answer.message, "10.0.0.2", "old certificate")
    names(answer.advice, REMEDIES[causes.CERTIFICATE_REFUSED])
    (note,) = answer.notes
    names(note, "10.0.0.1", "old token")
    (note,) = explain(replace(facts, lease=LeaseFacts(spec=None, holder=Leader("web"), term=1))).notes
    names(note, "10.0.0.2")


def test_each_fault_of_one_host_is_named_once() -> None:
    texts = ("expired 5 s ago", "expired 6 s ago", "another CA has issued it")
    refused = tuple(("a", RefusedClient("10.0.0.1", causes.CERTIFICATE_REFUSED, text)) for text in texts)
    answer = explain(replace(VACANT, refused_clients=refused))
    names(answer.message, "expired")
    (note,) = answer.notes
    names(note, "another CA")
