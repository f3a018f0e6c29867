"""Commands and nodes that cannot talk to each other, and what is said then; ``status``."""

import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
import trustme
import yaml

from leaderlease.cli.status import join
from leaderlease.client.core import greeting
from leaderlease.local.quorum import LocalQuorum
from support import messages as said
from support.certificates import issue_files
from support.commands import Cli
from support.refusals import names, refused
from support.waiting import until

NOBODY = "127.0.0.1:9"
"""Nothing listens at the discard port."""


class Files(NamedTuple):
    """PEM files of one authority, and of a certificate that it signed for 127.0.0.1."""

    ca: Path
    cert: Path
    key: Path

    def flags(self) -> list[str]:
        """Return the flags of nodes and clients alike."""
        return ["--tls-ca", str(self.ca), "--tls-cert", str(self.cert), "--tls-key", str(self.key)]


def _authority(folder: Path) -> Files:
    cert, key, ca = issue_files(trustme.CA(), folder)
    return Files(ca=ca, cert=cert, key=key)


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Files:
    """Of the authority that the nodes trust."""
    return _authority(tmp_path_factory.mktemp("tls") / "own")


@pytest.fixture(scope="module")
def secured(files: Files, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The endpoint of a quorum of one that wants certificates from its clients."""
    options = (*files.flags(), "--tls-client-auth")
    with LocalQuorum(tmp_path_factory.mktemp("secured"), 1, options=options) as made:
        yield made.nodes[0].endpoint
    # Handshakes that failed are no clients to wait for.
    assert said.CLIENTS_STAY not in made.nodes[0].log_tail(100)


# --- status --------------------------------------------------------------------------------------------------


def test_status_tells_every_node_and_what_can_be_lost(ask: Cli, quorum: LocalQuorum) -> None:
    """One row a node with what people look for, and the last line in words."""
    ran = ask("status")
    assert ran.code == 0
    heading, *rows, words = ran.out.splitlines()
    columns = ["NODE", "ENDPOINT", "STATE", "MEMBER", "INCARNATION", "EPOCH", "BALLOT", "FSYNC", "P99", "ROUND", "TRIP"]
    assert heading.split()[:11] == columns
    assert [row.split()[:3] for row in rows] == [[node.name, node.endpoint, "reachable"] for node in quorum.nodes]
    assert all(len(row.split()[3]) == 36 for row in rows)
    names(words, "3 of 3 nodes", "1 more")


def test_status_in_json_and_yaml(ask: Cli) -> None:
    """Programs get the same, with the peers as each node sees them."""
    found = json.loads(ask("status", "-o", "json").out)
    assert found["quorum"]["can_lose"] == 1
    assert found["quorum"]["is_available"] is True
    for node in found["nodes"]:
        assert node["is_reachable"] is True
        assert node["round_trip_ms"] > 0
        assert (node["epoch"], node["incarnation"]) == (1, 1)
        assert len(node["peers"]) == 2
    assert yaml.safe_load(ask("status", "-o", "yaml").out)["quorum"] == found["quorum"]


def test_status_of_an_unreachable_endpoint_has_the_reason(cli: Cli, quorum: LocalQuorum) -> None:
    """Who does not answer is listed with why, and members that no endpoint names as the others see them."""
    ran = cli("status", "--endpoints", f"{quorum.nodes[0].endpoint},{NOBODY}")
    assert ran.code == 0
    assert "unreachable" in ran.out
    assert f"{NOBODY}: {said.REFUSED}" in ran.out
    assert ran.out.count("seen by node-0") == 2


def test_a_member_that_is_down_has_one_row() -> None:
    """Its endpoint does not answer, and the others miss it: that is the same one."""
    peer = {
        "name": "node-2",
        "member": "m",
        "seen_by": [],
        "missed_by": ["node-0"],
        "endpoint": "",
        "is_reachable": False,
    }
    silent = {"endpoint": "10.0.0.3:7400", "is_reachable": False, "name": ""}
    [row] = join([{**silent}], [peer])
    assert (row["endpoint"], row["name"], row["member"]) == ("10.0.0.3:7400", "node-2", "m")
    other = {**peer, "name": "node-1", "member": "n"}
    rows = join([{**silent, "endpoint": "node-1.nodes.svc:7400"}, {**silent}], [peer, other])
    assert [(row["endpoint"], row["name"]) for row in rows] == [
        *(("node-1.nodes.svc:7400", "node-1"), ("10.0.0.3:7400", ""), ("", "node-2"))
    ]


def test_status_without_a_majority_fails(cli: Cli, tmp_path: Path) -> None:
    """One of two is left: in words what that means, and exit code 75. Nothing that is asked of it succeeds."""
    with LocalQuorum(tmp_path, 2) as quorum:
        quorum.kill(quorum.nodes[1])
        endpoints = ",".join(quorum.endpoints)
        ran = cli("status", "--endpoints", endpoints)
        assert ran.code == 75
        names(ran.out.splitlines()[-1], "1 of 2 nodes", "2 are needed")
        for command in (["get", "a/b"], ["verify", "a/b", "1"], ["declare", "a/b"]):
            refused(cli(*command, "--endpoints", endpoints), 75, ("1 of 2 nodes", "2 are needed"))


# --- nobody answers ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "command",
    [
        ["get"],
        ["get", "a/b"],
        ["get", "-w"],
        ["verify", "a/b", "1"],
        ["declare", "a/b"],
        ["withdraw", "a/b"],
        ["transfer", "a/b"],
        ["release", "a/b", "--revoke", "--term", "1"],
        ["status"],
    ],
)
def test_no_endpoint_answers(cli: Cli, command: list[str]) -> None:
    """Which endpoints, why, and what to look at; the same for every command."""
    ran = cli(*command, "--endpoints", f"{NOBODY},no.such.host.invalid", "--timeout", "2")
    refused(ran, 69, (f"{NOBODY}: {said.REFUSED}", f"no.such.host.invalid:7400: {said.UNKNOWN_HOST}"))
    assert ran.out == ""


def test_endpoint_that_says_nothing_costs_the_timeout(cli: Cli) -> None:
    """A program that accepts and stays silent is given up."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        ran = cli("get", "--endpoints", f"127.0.0.1:{silent.getsockname()[1]}", "--timeout", "200ms")
    refused(ran, 69, "0.2 s")


def test_endpoint_of_another_service(cli: Cli, quorum: LocalQuorum) -> None:
    """The HTTP port and the peer port of a node are no client ports, and it says so."""
    node = quorum.nodes[0]
    refused(cli("get", "--endpoints", f"127.0.0.1:{node.peer_port}"), 69, (str(node.peer_port), said.WRONG_PORT))
    refused(cli("get", "--endpoints", f"127.0.0.1:{node.http_port}"), 69, str(node.http_port))


def test_newer_client_is_told_to_upgrade_the_nodes(ask: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """Versions of both sides are in the sentence."""
    monkeypatch.setattr(greeting, "PROTOCOL_MIN", 98)
    monkeypatch.setattr(greeting, "PROTOCOL_MAX", 99)
    refused(ask("get"), 69, ("98 to 99", "1 to 1"))


# --- TLS -----------------------------------------------------------------------------------------------------


def test_tls_client_is_served(cli: Cli, secured: str, files: Files) -> None:
    """The flags that the nodes have serve the client as well."""
    ran = cli("status", "--endpoints", secured, *files.flags())
    assert ran.code == 0, ran.err
    assert "1 node" in ran.out


def test_status_without_a_certificate_shows_why_a_node_waits(cli: Cli, files: Files, tmp_path: Path) -> None:
    """A node that waits cannot verify tokens, so it tells such a client only its reason."""
    quorum = LocalQuorum(tmp_path, 1, options=(*files.flags(), "--auth", "tokens", "--era", "1"))
    try:
        quorum.launch()
        status = ("status", "--endpoints", quorum.endpoints[0], "--tls-ca", files.ca)
        until("the node says why it waits", lambda: "era 1 begins" in cli(*status).err)
        assert cli(*status).out.splitlines()[1].split()[2] == "waiting"
    finally:
        quorum.stop()


def test_tls_mismatches_are_one_sentence(cli: Cli, secured: str, files: Files, endpoints: str, tmp_path: Path) -> None:
    """Plain against TLS, TLS against plain, a stranger's authority, and no certificate where one is wanted."""
    other = _authority(tmp_path / "other")
    cases = [
        ([secured], said.MAY_WANT_TLS),
        ([endpoints.split(",")[0], *files.flags()], said.NO_TLS),
        ([secured, *other.flags()], said.UNTRUSTED),
        ([secured, "--tls-ca", str(files.ca)], said.MAY_WANT_CERTIFICATE),
    ]
    for (endpoint, *flags), text in cases:
        refused(cli("get", "--endpoints", endpoint, *flags), 69, text)


def test_tls_files_that_do_not_fit(cli: Cli, files: Files, tmp_path: Path) -> None:
    """Swapped and missing files are named with their flags, by clients and by nodes."""
    for flags, text in (
        (["--tls-ca", files.ca, "--tls-cert", files.key, "--tls-key", files.cert], f"--tls-cert {files.key}"),
        (["--tls-ca", files.ca, "--tls-cert", files.cert, "--tls-key", tmp_path / "no"], f"--tls-key {tmp_path}/no"),
    ):
        node = ["node", "--name", "a", "--data", tmp_path / "data", "--peers", "a=127.0.0.1:1"]
        for command in (["get", "--endpoints", NOBODY], node):
            refused(cli(*command, *flags), 2, text)


def test_members_of_which_one_has_no_tls(cli: Cli, quorum: LocalQuorum, files: Files, tmp_path: Path) -> None:
    """A member with TLS that is to join plain ones says what it met."""
    peers = f"a=127.0.0.1:0,b=127.0.0.1:{quorum.nodes[0].peer_port},c={NOBODY}"
    free = ["--listen-client", "127.0.0.1:0", "--listen-peer", "127.0.0.1:0", "--listen-http", ""]
    more = ["--bootstrap-timeout", "0.5", "--log-level", "error", *free, *files.flags()]
    ran = cli("node", "--name", "a", "--data", tmp_path / "data", "--peers", peers, *more)
    refused(ran, 75, f"b (127.0.0.1:{quorum.nodes[0].peer_port}): {said.NO_TLS}")
