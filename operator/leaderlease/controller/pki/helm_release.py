"""The Secrets of ``tls.mode: selfSigned``, which both Helm and the CronJob write.

Rule 1: the CronJob writes the annotations from which the chart learns what a certificate is. Helm cannot read one.
Rule 2: the CronJob owns no field afterwards. Helm 4 would refuse to change such a field, and fail.
Rule 3: the CronJob writes only over the version that it has read, because Helm may be renewing at the same time.
Rule 4: every change of the data raises ``ANNOTATION_CHANGED``. An update that changes the data and does not raise it
        comes from an earlier revision. The webhook then keeps the data, and the annotations that describe it.
"""

import base64
import datetime
import hashlib
from typing import Final

from cryptography import x509

from leaderlease.controller.kube.apiserver import Api
from leaderlease.controller.kube.resource import GROUP, MANAGER, Json
from leaderlease.controller.pki.issue import (
    ANNOTATION_END,
    ANNOTATION_ROTATED,
    ANNOTATION_SINCE,
    OVERLAP_ENTRIES,
    SECRET,
    WEBHOOKS,
)

ANNOTATION_CHANGED: Final = f"{GROUP}/changed-at"
"""Annotation: when the data last changed, in Unix seconds. It rises even if the clocks of the writers differ."""
ANNOTATION_NAMES: Final = f"{GROUP}/names"
"""Annotation: SHA-256 of the DNS names of the certificate, joined by commas."""
ANNOTATION_ISSUER: Final = f"{GROUP}/issuer"
"""Annotation: SHA-256 of the PEM text of the signing CA."""
ANNOTATION_RELEASE: Final = "meta.helm.sh/release-name"
DESCRIPTIONS: Final = (
    ANNOTATION_CHANGED,
    ANNOTATION_END,
    ANNOTATION_NAMES,
    ANNOTATION_ISSUER,
    ANNOTATION_SINCE,
    ANNOTATION_ROTATED,
)
"""Annotations that belong to the data."""
KEPT: Final = (
    f"Secret {{}} keeps the certificates in use: the update does not raise its annotation {ANNOTATION_CHANGED}"
)
_PEM_END: Final = b"-----END CERTIFICATE-----"


def release_of(secret: Json | None) -> str:
    """Return the Helm release that owns a Secret; empty if none does."""
    return _annotations(secret).get(ANNOTATION_RELEASE, "")


def plan_write(release: str, wanted: Json, found: Json | None, now: datetime.datetime) -> Json:
    """Return the Secret to create, or the merge patch for the one that exists (rules 1, 3 and 4).

    Args:
        release: The name of the Helm release.
        wanted: A Secret from ``plan_certificates``.
        found: The present Secret.
        now: The current time, with a time zone.
    """
    metadata = wanted["metadata"]
    annotations = {**(metadata.get("annotations") or _describe(wanted["data"]))}
    annotations[ANNOTATION_CHANGED] = str(max(int(now.timestamp()), _changed_at(found) + 1))
    if found is None:
        # Without these marks, Helm would refuse to adopt a Secret that was deleted and issued again.
        annotations |= {ANNOTATION_RELEASE: release, "meta.helm.sh/release-namespace": metadata["namespace"]}
        labels = {"app.kubernetes.io/managed-by": "Helm"}
        return {**wanted, "metadata": {**metadata, "labels": labels, "annotations": annotations}}
    return {
        "metadata": {
            "resourceVersion": found["metadata"]["resourceVersion"],
            "annotations": {**dict.fromkeys(DESCRIPTIONS), **annotations},
        },
        "data": {**dict.fromkeys(OVERLAP_ENTRIES), **wanted["data"]},
    }


def plan_disown(found: Json) -> Json | None:
    """Return the merge patch that gives up our fields of an object; None if we own none (rule 2)."""
    owners = found["metadata"].get("managedFields") or []
    # With no entry at all, Kubernetes would invent an owner of all fields. Nobody can change the type of a Secret.
    kept = [one for one in owners if one["manager"] != MANAGER] or [
        {**one, "fieldsV1": {"f:type": {}}} for one in owners[:1]
    ]
    if kept == owners:
        return None
    return {"metadata": {"resourceVersion": found["metadata"]["resourceVersion"], "managedFields": kept}}


def plan_keep(current: Json, asked: Json) -> list[Json]:
    """Return the JSON patch that makes an update of a Secret keep its certificates; none if they are newer (rule 4)."""
    if asked.get("data") == current.get("data") or _changed_at(asked) > _changed_at(current):
        return []
    annotations = {key: value for key, value in _annotations(asked).items() if key not in DESCRIPTIONS}
    annotations |= {key: value for key, value in _annotations(current).items() if key in DESCRIPTIONS}
    return [
        {"op": "add", "path": "/data", "value": current.get("data") or {}},
        {"op": "add", "path": "/metadata/annotations", "value": annotations},
    ]


async def write(api: Api, release: str, wanted: Json, found: Json | None, now: datetime.datetime) -> Json:
    """Write a Secret of a release, and return it.

    Raises:
        ApiError: The write was refused, or somebody else has written the Secret since it was read.
    """
    body = plan_write(release, wanted, found, now)
    if found is None:
        return await api.create(SECRET, body)
    return await api.merge(
        kind=SECRET, namespace=wanted["metadata"]["namespace"], name=wanted["metadata"]["name"], body=body
    )


async def disown(api: Api, found: Json | None) -> None:
    """Give up our fields of a Secret or of the webhook's configuration.

    Raises:
        ApiError: The write was refused.
    """
    if found is not None and (patch := plan_disown(found)) is not None:
        kind = SECRET if found["kind"] == SECRET.name else WEBHOOKS
        metadata = found["metadata"]
        await api.merge(kind, namespace=metadata.get("namespace", ""), name=metadata["name"], body=patch)


def _describe(data: Json) -> dict[str, str]:
    """Return the annotations of a certificate's Secret, as the chart computes them."""
    certificate = x509.load_pem_x509_certificate(base64.b64decode(data["tls.crt"]))
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    signer = base64.b64decode(data["ca.crt"]).partition(_PEM_END)[0] + _PEM_END
    return {
        ANNOTATION_END: str(int(certificate.not_valid_after_utc.timestamp())),
        ANNOTATION_NAMES: hashlib.sha256(",".join(names.get_values_for_type(x509.DNSName)).encode()).hexdigest(),
        ANNOTATION_ISSUER: hashlib.sha256(signer.strip()).hexdigest(),
    }


def _annotations(secret: Json | None) -> dict[str, str]:
    return dict((secret or {}).get("metadata", {}).get("annotations") or {})


def _changed_at(secret: Json | None) -> int:
    text = _annotations(secret).get(ANNOTATION_CHANGED, "")
    return int(text) if text.isascii() and text.isdigit() else 0
