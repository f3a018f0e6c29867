"""Reloading the webhook's certificate, and reporting its expiry."""

import os
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import trustme

from leaderlease.controller.pki.webhook_certificate import Certificate
from leaderlease.errors import ConfigError
from support.certificates import issue_files
from support.refusals import names


def write_certificate(home: Path, authority: trustme.CA, **options: Any) -> tuple[Path, Path]:
    """Replace the certificate and key files, as an update of a mounted Secret does."""
    cert, key, _ = issue_files(authority, home, **options)
    return cert, key


async def test_renewed_certificate_is_reloaded_once(tmp_path: Path) -> None:
    """If the key does not match the certificate, the previous certificate stays in use."""
    authority = trustme.CA()
    certificate = Certificate(*write_certificate(tmp_path, authority))
    assert await certificate.check_files() is False
    write_certificate(tmp_path, authority)
    assert (await certificate.check_files(), await certificate.check_files(), certificate.files.reloads) == (
        True,
        False,
        1,
    )
    trustme.CA().issue_cert("other").private_key_pem.write_to_path(tmp_path / "tls.key")
    assert (await certificate.check_files(), certificate.files.reloads) == (False, 1)
    write_certificate(tmp_path, authority)
    assert await certificate.check_files() is True


async def test_renewed_certificate_is_loaded_when_its_expiry_is_unknown(tmp_path: Path) -> None:
    """The file can be replaced again before its expiry time is read. The previous expiry time is then kept."""
    authority = trustme.CA()
    certificate = Certificate(*write_certificate(tmp_path, authority))
    before = certificate.ends_at_s
    write_certificate(tmp_path, authority)
    certificate.files.ends_s = dict  # type: ignore[method-assign]
    assert await certificate.check_files() is True
    assert certificate.ends_at_s == before


def test_report_of_an_expired_certificate_names_the_file_and_suggests_a_fix(tmp_path: Path) -> None:
    ended = datetime(2030, 1, 1, tzinfo=UTC)
    certificate = Certificate(*write_certificate(tmp_path, trustme.CA(), not_after=ended))
    assert certificate.check(ended.timestamp() - 1) == "ok"
    text = certificate.check(ended.timestamp())
    names(text, "tls.crt", "2030-01-01 00:00 UTC", "Secret")
    assert certificate.ends_at_s == ended.timestamp() > time.time()


def test_error_for_missing_webhook_certificate_names_the_flag(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=f"--webhook-cert {os.fspath(tmp_path)}/no.crt"):
        Certificate(tmp_path / "no.crt", tmp_path / "no.key")
