"""Tests for validating renewed certificates (``base/net/tls_trial.py``), and for hung reads of certificate files."""

import asyncio
import contextlib
import os
import ssl
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509.oid import ExtendedKeyUsageOID

from leaderlease.base.net import tls, tls_reload
from leaderlease.base.net.tls_dial import dial_options
from leaderlease.base.net.tls_reload import ClientTls, Reloader
from leaderlease.node.config import NodeConfig
from leaderlease.node.connections.addresses import own_names
from leaderlease.node.connections.listeners import Listeners
from support.certificates import write
from support.nodes import CLUSTER
from support.tables import first_in_ci
from support.waiting import until_async

SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
OWN, SERVICE = "node-0.test", "nodes.test"


class Secret:
    """The TLS files of one process."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(exist_ok=True)
        self.files = self.cert, self.key, self.ca = tuple(folder / name for name in ("tls.crt", "tls.key", "ca.crt"))

    def trust(self, *authorities: trustme.CA) -> None:
        write(self.ca, b"".join(one.cert_pem.bytes() for one in authorities))

    def issue(
        self,
        authority: trustme.CA,
        *,
        names: tuple[str, ...] = (OWN, SERVICE),
        usages: tuple[x509.ObjectIdentifier, ...] = (SERVER, CLIENT),
        valid_s: tuple[int, int] = (-1000, 1000),
        chain: int = 9,
        **options: Any,
    ) -> bytes:
        """Write a certificate and its key, and return the certificate in DER form, as a handshake presents it."""
        issued = authority.issue_cert(*names, **options)
        model = x509.load_pem_x509_certificate(issued.cert_chain_pems[0].bytes())
        begins, ends = (datetime.now(UTC) + timedelta(seconds=one) for one in valid_s)
        builder = x509.CertificateBuilder(model.issuer, model.subject, model.public_key(), 7, begins, ends)
        for one in model.extensions:
            is_usage = isinstance(one.value, x509.ExtendedKeyUsage)
            builder = builder.add_extension(x509.ExtendedKeyUsage(usages) if is_usage else one.value, one.critical)
        leaf = builder.sign(
            serialization.load_pem_private_key(authority.private_key_pem.bytes(), None), hashes.SHA256()
        )
        rest = b"".join(one.bytes() for one in issued.cert_chain_pems[1:chain])
        write(self.cert, leaf.public_bytes(serialization.Encoding.PEM) + rest)
        write(self.key, issued.private_key_pem.bytes())
        return leaf.public_bytes(serialization.Encoding.DER)


class Member(Secret):
    """The TLS files and SSL contexts of a node."""

    def __init__(self, folder: Path, authority: trustme.CA, **options: Any) -> None:
        super().__init__(folder)
        self.trust(authority)
        self.first = self.issue(authority, **options)
        self.server, self.client = tls.server_context(*self.files, require_client=True), tls.client_context(*self.files)
        self.reloader = Reloader(self.files, (self.server, self.client), names=[OWN])

    def shown_to(self, other: Member, name: str = OWN) -> bytes | None:
        """Return the certificate that ``other`` receives when it connects to this member. Raise if TLS fails."""
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        options = dial_options(other.client, name)
        client = options["ssl"].wrap_bio(down, up, server_hostname=options["server_hostname"] or None)
        for end in (client, self.server.wrap_bio(up, down, server_side=True)) * 3:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
        return client.getpeercert(binary_form=True)


@pytest.fixture
def authority() -> trustme.CA:
    return trustme.CA()


@pytest.fixture
def node(tmp_path: Path, authority: trustme.CA) -> Member:
    return Member(tmp_path, authority)


@pytest.mark.parametrize(
    ("fault", "words"),
    first_in_ci(
        [
            ({"usages": (SERVER,)}, "for a client: uns"),
            ({"usages": (CLIENT,)}, "for a server: uns"),
            ({"valid_s": (-1000, -10)}, "has expired"),
            ({"valid_s": (500, 1000)}, "not yet valid"),
            ({"names": (SERVICE,)}, f"the server {OWN}"),
            ({"authority": "other"}, "by --tls-ca"),
            ({"authority": "intermediate", "chain": 1}, "by --tls-ca"),
        ]
    ),
    ids=["no client usage", "no server usage", "expired", "too early", "other name", "other CA", "incomplete chain"],
)
def test_old_certificate_is_kept_if_peers_would_reject_new_one(
    node: Member, authority: trustme.CA, fault: dict[str, Any], words: str, caplog: pytest.LogCaptureFixture
) -> None:
    issuers = {"other": trustme.CA(), "intermediate": authority.create_child_ca()}
    node.issue(**fault | {"authority": issuers.get(fault.get("authority"), authority)})
    assert (node.reloader.poll(), node.reloader.poll(), node.reloader.is_refused) == (False, False, True)
    (record,) = caplog.records
    assert words in record.message
    assert node.shown_to(node) == node.first
    good = node.issue(issuers["intermediate"])
    assert (node.reloader.poll(), node.reloader.is_refused) == (True, False)
    assert node.shown_to(node) == node.shown_to(node, "127.0.0.1") == good


@pytest.mark.slow
def test_renewed_certificate_may_omit_dns_name_only_if_no_client_used_it(node: Member, authority: trustme.CA) -> None:
    node.issue(authority, names=(OWN, SERVICE, "unused.test"))
    assert node.reloader.poll()
    node.shown_to(node, SERVICE)
    with pytest.raises(ssl.SSLCertVerificationError):
        node.shown_to(node, "wrong.test")
    node.issue(authority, names=(OWN,))
    assert not node.reloader.poll()
    node.issue(authority, names=(OWN, SERVICE))
    assert node.reloader.poll()


async def test_node_rejects_a_renewed_certificate_that_lacks_a_required_key_usage_or_hostname(
    node: Member, authority: trustme.CA, tmp_path: Path
) -> None:
    files = dict(zip(("tls_cert", "tls_key", "tls_ca"), node.files, strict=True))
    listeners = Listeners(NodeConfig(name="a", data=tmp_path, peers=(("a", f"{OWN}:1"),), cluster=CLUSTER, **files))
    for fault in ({"usages": (SERVER,)}, {"usages": (CLIENT,)}, {"names": (SERVICE,)}, {}):
        node.issue(authority, **fault)
        assert await listeners.certificates.check() == (not fault)
    listeners.close()


def test_list_of_node_hostnames_excludes_ip_addresses_and_empty_hosts() -> None:
    assert own_names("a.test:1", ":2", "*:2", "[::]:3", "10.0.0.1:4") == ["a.test"]


@pytest.mark.slow
async def test_certificate_with_a_future_start_date_is_loaded_once_it_becomes_valid(
    node: Member, authority: trustme.CA
) -> None:
    renewed = node.issue(authority, valid_s=(2, 1000))
    await until_async(node.reloader.poll, 20)
    assert node.shown_to(node) == renewed


def test_renewed_certificate_may_omit_key_usages_and_names_that_the_old_one_also_lacked(
    tmp_path: Path, authority: trustme.CA
) -> None:
    """For example, a single node never connects to peers, so its certificate need not allow client authentication."""
    node = Member(tmp_path, authority, usages=(SERVER,), names=(SERVICE,))
    node.issue(authority, usages=(SERVER,), names=(SERVICE,))
    assert node.reloader.poll()


def test_renewed_certificate_may_use_different_key_type(node: Member, authority: trustme.CA) -> None:
    renewed = node.issue(authority, key_type=trustme.KeyType.RSA)
    assert node.reloader.poll()
    assert node.shown_to(node) == renewed


def test_members_can_connect_to_each_other_throughout_ca_rotation(tmp_path: Path, authority: trustme.CA) -> None:
    new, members = trustme.CA(), [Member(tmp_path / name, authority) for name in "ab"]
    for trusted, signer in (((authority, new), None), ((new, authority), new), ((new,), None)):
        for one in members:
            one.trust(*trusted)
            if signer is not None:
                one.issue(signer)
            assert one.reloader.poll()
            assert members[0].shown_to(members[1])
            assert members[1].shown_to(members[0])
    members[0].issue(authority)
    assert not members[0].reloader.poll(), "a member that has restarted no longer trusts the old CA"


def test_new_ca_is_trusted_even_if_renewed_certificate_is_rejected(
    node: Member, authority: trustme.CA, tmp_path: Path
) -> None:
    new = trustme.CA()
    other = Member(tmp_path / "other", new)
    other.trust(new, authority)
    assert other.reloader.poll()
    node.trust(authority, new)
    node.issue(authority, usages=(SERVER,))
    assert not node.reloader.poll()
    assert node.shown_to(other) == node.first


def test_new_ca_file_is_rejected_if_it_lacks_issuer_of_node_certificate(node: Member) -> None:
    node.trust(trustme.CA())
    assert (node.reloader.poll(), node.reloader.is_refused) == (False, True)
    assert node.shown_to(node) == node.first


def test_renewed_client_certificate_does_not_need_to_allow_server_authentication(
    tmp_path: Path, authority: trustme.CA
) -> None:
    """The client's certificate may come from a different CA than the nodes' certificates."""
    secret = Secret(tmp_path)
    secret.trust(authority)
    secret.issue(authority)
    files = ClientTls(*secret.files)
    for issuer, usage in ((authority, SERVER), (trustme.CA(), CLIENT)):
        secret.issue(issuer, usages=(usage,))
        assert not files.poll()
    secret.trust(trustme.CA())
    secret.issue(authority, usages=(CLIENT,), names=("renamed.test",))
    assert files.poll()


@pytest.mark.parametrize("index", [0, 1, 2], ids=["certificate", "key", "CA"])
def test_old_certificate_is_kept_if_a_tls_file_is_truncated_or_replaced_by_a_fifo(node: Member, index: int) -> None:
    path = node.files[index]
    whole = path.read_bytes()
    path.write_bytes(whole[:-40])
    assert (node.reloader.poll(), node.reloader.is_refused) == (False, True)
    path.unlink()
    os.mkfifo(path)
    assert (node.reloader.poll(), node.reloader.is_refused) == (False, True)
    assert node.shown_to(node) == node.first
    path.unlink()
    path.write_bytes(whole)
    assert (node.reloader.poll(), node.reloader.is_refused) == (False, False)


async def test_hung_certificate_volume_is_reported_without_blocking_the_event_loop(
    node: Member, authority: trustme.CA, monkeypatch: pytest.MonkeyPatch
) -> None:
    mounted, stamp = threading.Event(), tls.stamp
    monkeypatch.setattr(tls, "stamp", lambda files: mounted.wait(10) and stamp(files))
    monkeypatch.setattr(tls_reload, "STUCK_S", 0.01)
    monkeypatch.setattr(tls_reload, "PERIOD_S", 0.01)
    renewed = node.issue(authority)
    running = asyncio.create_task(node.reloader.run())
    await until_async(lambda: node.reloader.is_refused, 5)
    mounted.set()
    await until_async(lambda: node.reloader.reloads, 20)
    running.cancel()
    assert node.shown_to(node) == renewed


@pytest.mark.parametrize("is_linux", [True, False])
def test_tls_keys_can_be_loaded_when_os_memfd_create_is_unavailable(
    tmp_path: Path, authority: trustme.CA, monkeypatch: pytest.MonkeyPatch, is_linux: bool
) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    if is_linux:
        monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    else:
        monkeypatch.setattr(tls, "_DESCRIPTORS", tmp_path / "missing")
    node = Member(tmp_path, authority)
    assert node.shown_to(node) == node.first
