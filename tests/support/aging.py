"""Helpers that age an installation's Secrets by issuing nearly expired certificates from its real CAs."""

import base64
import datetime
import time
from collections.abc import Mapping
from typing import Any

from cryptography import x509

from leaderlease.controller.pki.issue import Pair, new_certificate

LEAVES = {"node": "node", "operator": "node", "webhook": "webhook"}
"""Maps each leaf certificate to the CA that signs it."""
SECRETS = ("node-ca", "webhook-ca", "node-tls", "operator-tls", "webhook-tls")
OVERLAP_S = 168 * 3600
YEAR_DAYS = 365


def entry(secret: Mapping[str, Any], key: str) -> bytes:
    """Return the value stored under ``key`` in a Secret."""
    return base64.b64decode(secret["data"][key])


def certificate(secret: Mapping[str, Any]) -> x509.Certificate:
    """Return the certificate stored in a Secret."""
    return x509.load_pem_x509_certificate(entry(secret, "tls.crt"))


def aged(kind: str, secret: Mapping[str, Any], ca: Mapping[str, Any], *, left_s: float) -> dict[str, Any]:
    """Return a merge patch that gives a Secret a one-year certificate expiring in ``left_s`` seconds."""
    found = certificate(secret).extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    names = tuple(str(one.value) for one in found)
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=left_s)
    signer = Pair(entry(ca, "tls.crt"), entry(ca, "tls.key"))
    pair = new_certificate(signer, kind, names, end - datetime.timedelta(days=YEAR_DAYS), YEAR_DAYS)
    return replaced(secret, pair, ends_s=end.timestamp())


def replaced(secret: Mapping[str, Any], pair: Pair, *, ends_s: float) -> dict[str, Any]:
    """Return a merge patch that replaces the certificate in a Secret."""
    changed_at = int(secret["metadata"]["annotations"].get("leaderlease.dev/changed-at", 0)) + 1
    annotations = {"leaderlease.dev/changed-at": str(changed_at), "leaderlease.dev/ends-at": str(int(ends_s))}
    data = {"tls.crt": base64.b64encode(pair.certificate).decode(), "tls.key": base64.b64encode(pair.key).decode()}
    return {"metadata": {"annotations": annotations}, "data": data}


def overlap_over() -> dict[str, Any]:
    """Return a merge patch that backdates a CA rotation, so that its overlap period has expired."""
    return {"metadata": {"annotations": {"leaderlease.dev/since": str(int(time.time()) - OVERLAP_S - 1)}}}
