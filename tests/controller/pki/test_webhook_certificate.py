"""The webhook's certificate: renewed while it is in use, and told when it ran out."""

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
    """Write a certificate and its key, as a renewed Secret would come."""
    cert, key, _ = issue_files(authority, home, **options)
    return cert, key


async def test_renewed_certificate_is_taken(tmp_path: Path) -> None:
    """Once for each state of the files; files that do not fit together leave the old one in use."""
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


async def test_renewed_certificate_that_does_not_say_when_it_ends_is_taken(tmp_path: Path) -> None:
    """The file may be replaced once more before it is read for that: the end of the one before stands."""
    authority = trustme.CA()
    certificate = Certificate(*write_certificate(tmp_path, authority))
    before = certificate.ends_at_s
    write_certificate(tmp_path, authority)
    certificate.files.ends_s = dict  # type: ignore[method-assign]
    assert await certificate.check_files() is True
    assert certificate.ends_at_s == before


def test_certificate_that_ran_out_is_told(tmp_path: Path) -> None:
    """The sentence names file, time and the way out."""
    ended = datetime(2030, 1, 1, tzinfo=UTC)
    certificate = Certificate(*write_certificate(tmp_path, trustme.CA(), not_after=ended))
    assert certificate.check(ended.timestamp() - 1) == "ok"
    text = certificate.check(ended.timestamp())
    names(text, "tls.crt", "2030-01-01 00:00 UTC", "Secret")
    assert certificate.ends_at_s == ended.timestamp() > time.time()


def test_certificate_is_refused_by_its_own_flag(tmp_path: Path) -> None:
    """The sentence speaks of the webhook's flags."""
    with pytest.raises(ConfigError, match=f"--webhook-cert {os.fspath(tmp_path)}/no.crt"):
        Certificate(tmp_path / "no.crt", tmp_path / "no.key")
