"""The warning about certificates whose renewal is overdue."""

import asyncio
import datetime
import ssl

import pytest
import trustme

from leaderlease.controller.pki.expiry import (
    ANNOTATION_MODE,
    ANNOTATION_RENEW_BEFORE,
    Validity,
    plan_expiry,
    read_validity,
)

DAY_S = 86_400
NOW_S = 1_800_000_000


def lasting(days: float, *, left: float) -> Validity:
    """Return a validity period of ``days`` days, with ``left`` days remaining."""
    return Validity(NOW_S + (left - days) * DAY_S, NOW_S + left * DAY_S)


def told(mode: str, renew_before_days: float) -> dict[str, str]:
    """Return the annotations that the chart gives a LeaderQuorum."""
    return {ANNOTATION_MODE: mode, ANNOTATION_RENEW_BEFORE: str(int(renew_before_days * DAY_S))}


@pytest.mark.parametrize(
    ("annotations", "days", "warns_at"),
    [
        (told("selfSigned", 120), 365, 14),
        (told("selfSigned", 7), 365, 3.5),
        (told("selfSigned", 1), 2, 0.5),
        (told("job", 30), 90, 14),
        (told("certManager", 0.25), 1, 0.125),
        (told("certManager", 30), 1, 0.25),
        (told("existingSecret", 0), 90, 14),
        (told("existingSecret", 0), 1, 0.25),
        ({ANNOTATION_RENEW_BEFORE: "soon"}, 8, 2),
        ({}, 8, 2),
    ],
)
def test_expiry_warning_appears_when_certificate_renewal_is_overdue(
    annotations: dict[str, str], days: float, warns_at: float
) -> None:
    assert plan_expiry([("It", lasting(days, left=warns_at + 0.01))], annotations, NOW_S) is None
    found = plan_expiry([("It", lasting(days, left=warns_at - 0.01))], annotations, NOW_S)
    assert found is not None
    assert (found.type, found.status, found.reason) == ("CertificateExpiresSoon", "True", "NotRenewed")


def test_expiry_warning_lists_each_overdue_certificate_once() -> None:
    found = [("A", lasting(90, left=5)), ("A", lasting(90, left=1)), ("B", lasting(90, left=60))]
    condition = plan_expiry(found, {}, NOW_S)
    assert condition is not None
    assert condition.message == "A expires at 2027-01-16 08:00 UTC. Renew it where you created it."
    assert plan_expiry(found, {}, NOW_S + 3_600) == condition


@pytest.mark.parametrize(("validity", "text"), [(lasting(90, left=-1), "A expired at"), (Validity(), "A has expired")])
def test_expired_certificate_is_reported_with_reason_expired(validity: Validity, text: str) -> None:
    condition = plan_expiry([("A", validity)], told("job", 30), NOW_S)
    assert condition is not None
    assert (condition.reason, condition.message.startswith(text)) == ("Expired", True)


@pytest.mark.slow
@pytest.mark.parametrize("left_days", [3, -1])
def test_node_certificate_validity_is_read_from_tls_handshake(left_days: int) -> None:
    authority, server, client = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context()
    end = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=left_days)
    begin = end - datetime.timedelta(days=90)
    authority.issue_cert("127.0.0.1", not_before=begin, not_after=end).configure_cert(server)
    authority.configure_trust(client)

    async def ask_twice() -> tuple[Validity | None, Validity | None]:
        async with await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0, ssl=server) as node:
            endpoint = f"127.0.0.1:{node.sockets[0].getsockname()[1]}"
            return await read_validity(endpoint, client), await read_validity(endpoint, ssl.create_default_context())

    trusted, untrusted = asyncio.run(ask_twice())
    assert trusted == (Validity(begin.timestamp(), end.timestamp()) if left_days > 0 else Validity())
    assert untrusted is None
