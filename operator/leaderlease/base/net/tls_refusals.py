"""Says why a certificate was refused, at both ends of the connection.

The end that refuses sends a TLS alert, which is only a code. Python does not show it the refused certificate. So the
owner of the certificate compares its dates with the local clock, and tells an expired certificate from a wrong clock.
"""

import binascii
import contextlib
import re
import time
from typing import Final

from leaderlease.base.net.pems import Pems, certificates_in
from leaderlease.base.net.reasons import OTHER_CA, format_date, reason_of
from leaderlease.errors import CauseCode

_VALIDITY: Final = re.compile(rb"\x30[\x1e\x20\x22]" + 2 * rb"(?:\x17\x0d|\x18\x0f)(\d{12}|\d{14})Z")
"""The two dates in a certificate's DER. To import ``cryptography`` would block the event loop of a holder."""


def refusal_of_client(error: BaseException, pems: Pems) -> tuple[CauseCode, str] | None:
    """Return the cause of a node's failed handshake with a client, or None if it is not about a certificate."""
    if getattr(error, "verify_message", ""):
        return CauseCode.CERTIFICATE_REFUSED, reason_of(error, time.time())
    if getattr(error, "reason", None) == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return CauseCode.CERTIFICATE_REFUSED, "TLS: it has no certificate, which --tls-client-auth requires"
    text = why_refused(error, pems, by="the client")
    return (CauseCode.UNTRUSTED_CA, text) if text else None


def why_refused(error: BaseException | None, pems: Pems | None, *, by: str = "the node") -> str:
    """Return why the other end has refused the certificate of this one, or an empty string for any other error.

    Args:
        pems: The files of this end. None if the application has made the TLS context.
    """
    own = f"the certificate in {pems.files[0]}" if pems is not None and pems.cert else "this client's certificate"
    match str(getattr(error, "reason", "")).partition("_ALERT_")[2]:
        case "CERTIFICATE_REQUIRED":
            return f"TLS: {by} requires a client certificate, and this client has none"
        case "UNKNOWN_CA":
            why = f", because {OTHER_CA}"
        case "DECRYPT_ERROR":
            why = f", because its signature is wrong: probably {OTHER_CA}"
        case "UNSUPPORTED_CERTIFICATE":
            why = " for its usage: a client's certificate needs clientAuth, and a node's also serverAuth"
        case "CERTIFICATE_EXPIRED":
            why = " as expired" + _compare_dates(pems, f"{by}'s clock is ahead, this one behind, or a CA has expired")
        case "BAD_CERTIFICATE":
            why = " as not yet valid, or malformed" + _compare_dates(pems, f"probably {by}'s clock is behind")
        case "CERTIFICATE_UNKNOWN":
            why = ""
        case _:
            return ""
    return f"TLS: {by} refuses {own}{why}"


def _compare_dates(pems: Pems | None, if_valid: str) -> str:
    now = format_date(time.time())
    clock = f"the local clock shows {now}"
    found = None
    with contextlib.suppress(IndexError, binascii.Error):
        leaf = certificates_in(pems.cert if pems is not None else "")[0]
        found = _VALIDITY.search(binascii.a2b_base64("".join(leaf.splitlines()[1:-1])))
    if found is None:
        return f", and {clock}"
    begins, ends = (_as_date(digits.decode()) for digits in found.groups())
    # The format sorts by time, and omits the seconds.
    if ends <= now:
        return f": it expired at {ends}, and {clock}"
    if now < begins:
        return f": it is valid only from {begins}, and {clock}"
    return f", although it is valid from {begins} to {ends} and {clock}: {if_valid}"


def _as_date(digits: str) -> str:
    """Convert a time of RFC 5280, section 4.1.2.5, to the format of ``format_date``."""
    year = digits[:-10]
    century = "" if year[2:] else "20" if year < "50" else "19"
    return "{}{}-{}-{} {}:{} UTC".format(century, year, *re.findall("..", digits[-10:]))
