"""The lease commands, run against real nodes."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from leaderlease import blocking
from leaderlease.cli import get
from leaderlease.cli.connection import Connection
from leaderlease.cli.output import Stream, Table, show
from leaderlease.local.quorum import die_with_parent
from support import messages as said
from support.commands import Candidate, Cli
from support.durations import LONG_LEASE
from support.processes import Quorum
from support.refusals import names, refused
from support.waiting import PATIENCE_S, until

NAME = "shop/billing"
LOCK = "shop/migration"


@pytest.fixture(scope="module", autouse=True)
def holder(endpoints: str) -> Iterator[blocking.Client]:
    """A client that holds a lease and a permanent lock as "alice" during all tests in this module."""
    with (
        blocking.connect(endpoints) as client,
        client.acquire(NAME, "alice", duration=LONG_LEASE),
        client.acquire(LOCK, "alice", duration="never"),
    ):
        yield client


# --- get -----------------------------------------------------------------------------------------------------


def test_get_lists_leases_in_plain_columns_when_piped(ask: Cli) -> None:
    """Piped output has no colours or truncation, so that tools such as awk can parse it."""
    ran = ask("get", "--prefix", "shop/")
    assert ran.code == 0
    heading, first, second = ran.out.splitlines()
    assert heading.split()[:5] == ["NAME", "STATE", "HOLDER", "TERM", "DURATION"]
    assert first.split()[:5] == [NAME, "held", "alice", "1", "1m"]
    assert second.split()[:7] == [LOCK, "held", "alice", "1", "never", "never", "ends"]
    assert "\x1b" not in ran.out


def test_get_prints_coloured_table_in_a_terminal(ask: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "120")
    ran = ask("get", NAME)
    assert ran.code == 0
    assert "\x1b[" in ran.out
    assert "alice" in ran.out


def test_get_prints_same_content_in_json_and_yaml(ask: Cli) -> None:
    """The field names match those of the node's HTTP API."""
    as_json = json.loads(ask("get", LOCK, "-o", "json").out)
    as_yaml = yaml.safe_load(ask("get", LOCK, "-o", "yaml").out)
    assert as_json == as_yaml
    assert as_json["name"] == LOCK
    assert as_json["holder"]["name"] == "alice"
    assert len(as_json["holder"]["nonce"]) == 32
    assert as_json["duration_ms"] is None
    assert set(as_json) >= {"state", "term", "remaining_ms", "acquired_at_ms", "candidates"}


def test_get_wraps_json_list_in_items_field(ask: Cli) -> None:
    """The format matches that of `/v1/leases`."""
    items = json.loads(ask("get", "-o", "json", "--prefix", "shop/").out)["items"]
    assert [item["name"] for item in items] == [NAME, LOCK]


def test_get_prints_only_lease_names_when_the_output_format_is_name(ask: Cli) -> None:
    assert ask("get", "--prefix", "shop/", "-o", "name").out.split() == [NAME, LOCK]


def test_get_succeeds_with_a_notice_on_stderr_when_no_lease_matches(ask: Cli) -> None:
    ran = ask("get", "--prefix", "nowhere/")
    assert (ran.code, ran.out) == (0, "")
    assert "nowhere/" in ran.err


def test_get_fails_for_unknown_lease(ask: Cli) -> None:
    refused(ask("get", "shop/none"), 1, ("shop/none", said.NEVER_HELD))


def _watching(endpoints: str, *arguments: str, stdout: int = subprocess.PIPE) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "leaderlease", "get", "-w", "--endpoints", endpoints, *arguments]
    return subprocess.Popen(command, stdout=stdout, stderr=subprocess.PIPE, text=True, preexec_fn=die_with_parent())


def test_watch_shows_transitions_until_interrupted(endpoints: str) -> None:
    """The watch prints one JSON object per line without buffering. Ctrl-C exits with 130 and no traceback."""
    with _watching(endpoints, "--prefix", "watch/", "-o", "json") as watching, blocking.connect(endpoints) as client:
        assert watching.stdout is not None
        assert watching.stderr is not None
        kinds = []
        with client.acquire("watch/a", "alice", duration=LONG_LEASE):
            kinds.append(json.loads(watching.stdout.readline())["kind"])
        while kinds[-1] != "released":
            change = json.loads(watching.stdout.readline())
            assert change["name"] == "watch/a"
            kinds.append(change["kind"])
        assert kinds[0] in ("acquired", "state")
        watching.send_signal(signal.SIGINT)
        assert watching.wait(PATIENCE_S) == 130
        assert "Traceback" not in watching.stderr.read()


def test_watch_exits_quietly_when_output_pipe_is_closed(endpoints: str) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    with _watching(endpoints, NAME, stdout=writing) as watching:
        os.close(writing)
        assert watching.stderr is not None
        assert watching.wait(PATIENCE_S) == 128 + signal.SIGPIPE
        assert watching.stderr.read() == ""


# --- verify --------------------------------------------------------------------------------------------------


def test_verify_exits_0_for_current_term_and_76_otherwise(ask: Cli) -> None:
    assert ask("verify", NAME, "1").code == 0
    refused(ask("verify", NAME, "7"), 76, (NAME, "7", "1"))


def test_verify_reports_that_released_term_has_ended(ask: Cli, holder: blocking.Client) -> None:
    holder.acquire("shop2/ended", "alice", duration=LONG_LEASE).release()
    refused(ask("verify", "shop2/ended", "1"), 76, ("shop2/ended", "1", said.ENDED))


def test_verify_prints_json_whether_or_not_term_is_current(ask: Cli) -> None:
    assert json.loads(ask("verify", NAME, "1", "-o", "json").out)["is_current"] is True
    no = json.loads(ask("verify", NAME, "7", "-o", "json").out)
    assert no == {"name": NAME, "term": 7, "is_current": False, "current_term": 1}


# --- declare, withdraw ---------------------------------------------------------------------------------------


def test_declare_sets_duration_and_allowed_identities(ask: Cli, endpoints: str) -> None:
    """This also checks that withdrawing a declaration increments its generation."""
    ran = ask("declare", "ops/a", "--duration", "45s", "--identity", "alice", "--identity", "bob")
    assert ran.code == 0
    names(ran.out, "ops/a", "45s", "alice, bob", "generation 1")
    with blocking.connect(endpoints) as client:
        with client.acquire("ops/a", "bob") as lease:
            assert lease.duration == 45
        with pytest.raises(blocking.LeaderLeaseError) as caught:
            client.try_acquire("ops/a", "carol")
        refused(caught.value, "refused", ("alice, bob", "carol"))
    assert json.loads(ask("withdraw", "ops/a", "-o", "json").out) == {"name": "ops/a", "generation": 2}
    listed = json.loads(ask("declare", "ops/a", "--identity", "alice, bob", "-o", "json").out)
    assert listed["identities"] == ["alice", "bob"]


def test_declare_stores_preference_and_renewal_timing(ask: Cli, endpoints: str) -> None:
    options = ["--renew-deadline", "20s", "--retry-period", "200ms", "--preference", "ordinal", "--no-failback", "24h"]
    ran = ask("declare", "ops/c", "--duration", LONG_LEASE, *options)
    names(ran.out, "20s", "200ms", "Ordinal", "24h", "Active")
    with blocking.connect(endpoints) as client:
        declared = client.declared("ops/c")["ops/c"]
        assert (declared.renew_deadline_ms, declared.retry_period_ms) == (20_000, 200)
        assert (declared.preference, declared.no_failback_ms) == ("Ordinal", 86_400_000)
        with client.acquire("ops/c", "pod-0") as lease:
            assert lease.term == 1


@pytest.mark.parametrize("flag", ["--retry-period", "--renew-deadline", "--lock-delay", "--no-failback"])
def test_declare_refuses_a_time_that_would_be_rounded_to_zero(ask: Cli, flag: str) -> None:
    refused(ask("declare", "ops/rounded", flag, "0.1ms"), 2, (flag, "'0.1ms'"))
    assert ask("declare", "ops/rounded", flag, "0ms").code == 0


def test_withdraw_warns_unless_the_lease_is_declared(ask: Cli) -> None:
    never = ask("withdraw", "ops/typo")
    ask("declare", "ops/typo")
    results = [never, ask("withdraw", "ops/typo"), ask("withdraw", "ops/typo")]
    assert [(ran.code, "ops/typo" in ran.err) for ran in results] == [(0, True), (0, False), (0, True)]


def test_last_endpoints_override_earlier_ones_with_a_warning(ask: Cli, endpoints: str) -> None:
    ran = ask("get", NAME, "--endpoints", "127.0.0.1:1", f"--endpoints={endpoints}")
    assert (ran.code, "--endpoints" in ran.err) == (0, True)
    assert ask("declare", "ops/repeated", "--identity", "a", "--identity", "b").err == ""


def test_mode_option_is_case_insensitive(ask: Cli) -> None:
    assert json.loads(ask("declare", "ops/b", "--mode", "paused", "-o", "json").out)["mode"] == "Paused"


@pytest.mark.slow
@pytest.mark.parametrize("is_set", [False, True], ids=["list", "set"])
def test_get_at_all_nodes_shows_the_candidates_of_each(
    quorum: Quorum, holder: blocking.Client, capsys: pytest.CaptureFixture[str], is_set: bool
) -> None:
    name = "all/keys/one" if is_set else "all/one"
    holder.declare("all/keys", duration=LONG_LEASE, keys=True)
    connection = Connection(tuple(quorum.endpoints), None, PATIENCE_S, has_all_nodes=True)

    def candidates() -> list[str]:
        if is_set:
            get._show_lease(connection, "all/keys", "json")
        else:
            get._show_list(connection, "all/", "json")
        return json.loads(capsys.readouterr().out)["items"][0]["candidates"]

    with (
        holder.acquire(name, "alice", duration=LONG_LEASE),
        Candidate(quorum.endpoints[0], name, "bob"),
        Candidate(quorum.endpoints[-1], name, "carol"),
    ):
        until("both wait", lambda: candidates() == ["bob", "carol"])


# --- transfer ------------------------------------------------------------------------------------------------


def test_transfer_hands_lease_to_named_candidate(ask: Cli, endpoints: str) -> None:
    """The named candidate gets the lease even though another candidate started campaigning first.

    The command returns once the named candidate is the holder.
    """
    with Candidate(endpoints, "ops/t", "alice") as alice:
        alice.wait()
        with Candidate(endpoints, "ops/t", "carol"), Candidate(endpoints, "ops/t", "bob"):
            until("both wait", lambda: len(json.loads(ask("get", "ops/t", "-o", "json").out)["candidates"]) == 2)
            ran = ask("transfer", "ops/t", "--to", "bob")
            assert ran.code == 0, ran.err
            assert ran.out == "ops/t: alice -> bob, term 1 -> 2\n"


def test_transfer_reaches_candidate_connected_to_another_node(cli: Cli, quorum: Quorum) -> None:
    first, second = quorum.nodes[0].endpoint, quorum.nodes[1].endpoint
    with Candidate(first, "ops/far", "alice") as alice:
        alice.wait()
        with Candidate(second, "ops/far", "bob"):
            waiting = ("get", "ops/far", "-o", "json", "--endpoints", second)
            until("bob waits", lambda: json.loads(cli(*waiting).out)["candidates"] == ["bob"])
            ran = cli("transfer", "ops/far", "--to", "bob", "--endpoints", first)
            assert ran.out == "ops/far: alice -> bob, term 1 -> 2\n", ran.err


def test_transfer_fails_if_holder_reacquires_the_lease(ask: Cli, endpoints: str) -> None:
    with blocking.connect(endpoints) as client, ThreadPoolExecutor(1) as pool:
        first = client.acquire("ops/again", "alice", duration=LONG_LEASE)

        def campaign_again() -> blocking.Lease:
            assert first.step_down_requested.wait(60)
            first.release()
            return client.acquire("ops/again", "alice", duration=LONG_LEASE)

        second = pool.submit(campaign_again)
        refused(ask("transfer", "ops/again"), 1, ("ops/again", "alice", "term 2"))
        second.result().release()


def test_transfer_succeeds_when_candidate_has_same_identity_as_holder(ask: Cli, endpoints: str) -> None:
    with Candidate(endpoints, "ops/twins", "alice") as first:
        first.wait()
        with Candidate(endpoints, "ops/twins", "alice"):
            until("it waits", lambda: json.loads(ask("get", "ops/twins", "-o", "json").out)["candidates"])
            assert ask("transfer", "ops/twins").out == "ops/twins: alice -> alice, term 1 -> 2\n"


def test_transfer_timeout_exits_75_and_names_current_holder(ask: Cli) -> None:
    """Exit code 75 means that the outcome is not yet known."""
    remedies = ("`release`", "--max-remaining", "max-remaining-seconds", "--wait")
    refused(ask("transfer", NAME, "--wait", "100ms"), 75, (NAME, "alice", "term 1", "remains in effect", *remedies))


def test_transfer_of_permanent_lock_warns_that_application_must_release_it(ask: Cli) -> None:
    ran = ask("transfer", LOCK, "--wait", "100ms")
    notice, error = ran.err.splitlines()
    assert (ran.code, ran.out) == (75, "")
    names(notice, LOCK, "permanent lock", "application")
    names(error, "remains in effect", "`release`", "--wait")
    assert "max-remaining" not in error
    ran = ask("transfer", LOCK, "--wait", "0", "-o", "json")
    assert (ran.code, ran.err, json.loads(ran.out)["to"]) == (0, f"{notice}\n", None)


@pytest.mark.slow
@pytest.mark.parametrize(("option", "code"), [(("--wait", "2s"), 75), (("--to", "bob"), 1)])
def test_transfer_error_suggests_redeclaring_a_lease_whose_declaration_was_withdrawn(
    ask: Cli, endpoints: str, option: tuple[str, str], code: int
) -> None:
    name = f"ops/withdrawn-{code}"
    assert ask("declare", name, "--duration", LONG_LEASE).code == 0
    with Candidate(endpoints, name, "alice") as alice:
        alice.wait()
        assert ask("withdraw", name).code == 0
        refused(ask("transfer", name, *option), code, f"`leaderlease declare {name}`")


def test_transfer_of_a_free_lease_fails(ask: Cli) -> None:
    refused(ask("transfer", "ops/free"), 77, "ops/free")


def test_transfer_to_the_holder_is_refused(ask: Cli) -> None:
    """A transfer to the current holder would interrupt its work without changing the leader."""
    refused(ask("transfer", NAME, "--to", "alice"), 2, ("alice", NAME))


# --- release -------------------------------------------------------------------------------------------------


def test_release_command_requires_either_nonce_or_revoke_option(ask: Cli) -> None:
    """The error also suggests `leaderlease transfer` for a holder that is still running."""
    refused(ask("release", NAME), 2, ("--nonce", "--revoke --term N", f"leaderlease transfer {NAME}"))


def test_lock_can_be_released_by_nonce_only_once(ask: Cli, holder: blocking.Client) -> None:
    nonce = holder.acquire("ops/gone", "alice", duration="never").nonce
    assert json.loads(ask("get", "ops/gone", "-o", "json").out)["holder"]["nonce"] == nonce
    assert ask("release", "ops/gone", "--nonce", nonce, "--ended").code == 0
    assert json.loads(ask("get", "ops/gone", "-o", "json").out)["state"] == "vacant"
    refused(ask("release", "ops/gone", "--nonce", nonce), 77, "ops/gone")


def test_release_with_ended_flag_frees_lease_without_waiting_for_expiry(ask: Cli, endpoints: str) -> None:
    with blocking.connect(endpoints) as client:
        nonce = client.acquire("ops/hour", "alice", duration="1h").nonce
    with blocking.connect(endpoints) as client:
        assert not client.try_acquire("ops/hour", "bob")
        ran = ask("release", "ops/hour", "--nonce", nonce, "--ended", "-o", "json")
        assert json.loads(ran.out) == {"name": "ops/hour", "term": 1, "result": "released"}
        assert client.acquire("ops/hour", "bob").term == 2
    assert ask("release", "ops/hour", "--revoke", "--term", "2", "--ended").code == 2


def test_revoke_succeeds_only_with_current_term(ask: Cli, holder: blocking.Client) -> None:
    """Requiring the term prevents an administrator from revoking a different grant than the one they inspected."""
    holder.acquire("ops/lock", "alice", duration="never")
    refused(ask("release", "ops/lock", "--revoke", "--term", "4"), 77, ("ops/lock", "term 4", "1"))
    assert ask("release", "ops/lock", "--revoke").code == 2
    assert ask("release", "ops/lock", "--revoke", "--term", "1").out == "ops/lock: term 1 revoked\n"
    assert json.loads(ask("get", "ops/lock", "-o", "json").out)["state"] == "vacant"


def test_revoke_rejects_a_lease_that_is_not_a_permanent_lock(ask: Cli) -> None:
    refused(ask("release", NAME, "--revoke", "--term", "1"), 77, f"leaderlease transfer {NAME}")


# --- bad input -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("arguments", "what"),
    [
        (["get", "billing"], ("'billing'", "namespace/name")),
        (["get", "shop/Billing"], ("'shop/Billing'", "namespace/name")),
        (["get", f"shop/{'a' * 64}"], "63"),
        (["get", NAME, "--prefix", "shop/"], ("NAME", "--prefix")),
        (["verify", "a/B/c", "1"], ("'a/B/c'", "namespace/name")),
        (["verify", NAME, "0"], "TERM"),
        (["verify", NAME], ("'TERM'", "--help")),
        (["declare", NAME, "--duration", "50ms"], ("duration", "'50ms'", "from 100ms to 1h")),
        (["declare", NAME, "--duration", "2h"], ("duration", "'2h'", "from 100ms to 1h")),
        (
            ["declare", NAME, "--duration", "soon"],
            ("duration", "'soon'", "500ms", "3s", "1m30s", "1h"),
        ),
        (["declare", NAME, "--lock-delay", "2h"], ("--lock-delay", "'2h'", "1h")),
        (["declare", NAME, "--lock-delay", "never"], ("--lock-delay", "'never'")),
        (["declare", NAME, "--mode", "Off"], "'Off'"),
        (["declare", NAME, "--renew-deadline", "3s"], ("renew_deadline", "3s", "50ms")),
        (["declare", NAME, "--renew-deadline", "10ms"], ("--renew-deadline", "'10ms'", "from 50ms to 1h")),
        (["declare", NAME, "--retry-period", "2600ms"], ("retry_period", "2.6s", "3s")),
        (["declare", NAME, "--no-failback", "1h"], ("no_failback", "3600000")),
        (["release", NAME, "--nonce", "12"], ("nonce", "'12'", "32")),
        (["transfer", NAME, "--wait", "often"], ("--wait", "'often'")),
        (["get", "--timeout", "0"], ("--timeout", "'0'", "from 100ms to 1h")),
        (["get", "--timeout", "never"], ("--timeout", "'never'", "1m30s")),
        (["get", "--endpoints", "somewhere:http"], "'somewhere:http'"),
        (["get", "--endpoints", ","], "endpoints"),
        (["get", "--tls-cert", "a.pem"], "--tls-ca"),
        (["get", "--tls-ca", "/nonexistent.pem"], ("--tls-ca", "/nonexistent.pem")),
        (["get", "--token-file", "/nonexistent"], ("--token-file", "/nonexistent")),
        (["obtain"], ("'obtain'", "--help")),
        (["completion", "tcsh"], ("'tcsh'", "'bash'", "'zsh'", "'fish'")),
    ],
)
def test_invalid_argument_exits_2_with_descriptive_error(
    ask: Cli, arguments: list[str], what: str | tuple[str, ...]
) -> None:
    ran = ask(*arguments)
    refused(ran, 2, what)
    assert ran.out == ""


def test_terminal_control_characters_are_escaped_in_output(capsys: pytest.CaptureFixture[str]) -> None:
    """Holder names are untrusted, so they must not change colours, set the window title or add table rows."""
    evil = "a\x1b]0;title\x07\x1b[31m\nb\u202ec"
    show("table", None, Table(("HOLDER",), [(evil,)]))
    Stream("table", (("HOLDER", 10),)).show(None, [evil], "")
    show("table", None, f"{evil} held")
    out = capsys.readouterr().out
    assert not set(out) & {"\x1b", "\x07", "\u202e"}
    assert out.count("\\x1b]0;title\\x07\\x1b[31m") == 3
    assert len(out.splitlines()) == 6


@pytest.mark.slow
def test_transfer_to_an_unknown_candidate_fails_without_changing_the_holder(ask: Cli) -> None:
    """If the transfer went ahead, the lease would pass to a candidate that the user did not choose."""
    refused(ask("transfer", NAME, "--to", "nobody"), 1, ("--to", "nobody", NAME))
    assert json.loads(ask("get", NAME, "-o", "json").out)["holder"]["name"] == "alice"
