"""Reads when certificates expire, and words the warnings about it."""

from typing import Final

from leaderlease.base.net.pems import Pems
from leaderlease.base.net.reasons import format_date
from leaderlease.base.net.tls import CA_FLAG, CERT_FLAG

SOON_S: Final = 14 * 86_400
"""The maximum time before a certificate expires at which a warning can appear. The alerts use the same threshold."""


def ends_of(pems: Pems) -> dict[str, float]:
    """Return the expiry times of certificates as Unix timestamps.

    The ``leaf`` entry refers to the first certificate in the certificate file. The ``authority`` entry refers to the CA
    that expires last, because the CA file contains two CAs during a rotation. If a file cannot be parsed, its entry is
    omitted.
    """
    # Import lazily, so that only processes that report expiry times pay for it.
    from cryptography import x509

    found = {}
    for kind, pem in (("leaf", pems.cert), ("authority", pems.ca.encode())):
        try:
            chain = x509.load_pem_x509_certificates(pem)
        except ValueError:
            continue
        ends = [one.not_valid_after_utc.timestamp() for one in chain]
        found[kind] = ends[0] if kind == "leaf" else max(ends)
    return found


def describe_expiry(ends_s: float, now_s: float) -> str:
    """Return the predicate of a sentence about a certificate. It has a date, so that it changes only at the expiry."""
    date = format_date(ends_s)
    return f"expires at {date}" if ends_s > now_s else f"expired at {date}" if ends_s else "has expired"


def expiry_warnings(pems: Pems, now_s: float, within_s: float = SOON_S) -> list[str]:
    """Return a warning for the certificate and for the CA, if it has expired or does so within ``within_s``."""
    cert, _, ca = pems.files
    names = {"leaf": f"the certificate in {CERT_FLAG} {cert}", "authority": f"the CA in {CA_FLAG} {ca}"}
    return [
        f"{names[kind]} {describe_expiry(ends_s, now_s)}, and new connections fail from then on: renew it"
        for kind, ends_s in ends_of(pems).items()
        if ends_s - now_s <= within_s
    ]
