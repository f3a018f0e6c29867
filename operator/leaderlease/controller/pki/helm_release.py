"""Manages the TLS Secrets for ``tls.mode: selfSigned``, which are written by both Helm and the renewal CronJob.

- The CronJob describes each certificate in annotations, because Helm cannot parse certificates.
- The CronJob gives up field ownership after writing. Otherwise, Helm 4 would fail when it tries to change those fields.
- The CronJob's writes are conditional on the resourceVersion that it read, because Helm may be renewing the
  certificates concurrently.
- Every change to a Secret's data increases ``ANNOTATION_CHANGED``. An update that changes the data without increasing
  this value comes from an older Helm revision. In that case, the webhook preserves the current data and the annotations
  that describe it.

The Secrets stay in the release, so that an installation needs no Job, and Helm 3 can roll back to an earlier chart. The
operator cannot renew them, because no replica is active once the certificates have expired.
"""

import base64
import datetime
import hashlib
from typing import Final

from cryptography import x509

from leaderlease.base.net.pems import certificates_in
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
"""The annotation that records when a Secret's data last changed, in Unix seconds.

The value increases with every change, even if the writers' clocks are skewed.
"""
ANNOTATION_NAMES: Final = f"{GROUP}/names"
"""The annotation that holds the SHA-256 hash of the certificate's comma-separated DNS names."""
ANNOTATION_ISSUER: Final = f"{GROUP}/issuer"
"""The annotation that holds the SHA-256 hash of the signing CA's PEM-encoded certificate."""
ANNOTATION_RELEASE: Final = "meta.helm.sh/release-name"
DESCRIPTIONS: Final = (
    ANNOTATION_CHANGED,
    ANNOTATION_END,
    ANNOTATION_NAMES,
    ANNOTATION_ISSUER,
    ANNOTATION_SINCE,
    ANNOTATION_ROTATED,
)
"""Annotations that describe a Secret's data, and must change together with it."""
KEPT: Final = (
    "Secret {} keeps its current certificates, because the update does not increase its "
    f"annotation {ANNOTATION_CHANGED}"
)


def release_of(secret: Json | None) -> str:
    """Return the name of the Helm release that owns a Secret, or an empty string if Helm does not own the Secret."""
    return _annotations(secret).get(ANNOTATION_RELEASE, "")


def plan_write(release: str, wanted: Json, found: Json | None, now: datetime.datetime) -> Json:
    """Return the manifest for a new Secret, or a merge patch if the Secret already exists.

    Args:
        release: The name of the Helm release.
        wanted: The desired Secret, from ``plan_certificates``.
        found: The existing Secret, if any.
        now: The current time, as a timezone-aware datetime.
    """
    metadata = wanted["metadata"]
    annotations = {**(metadata.get("annotations") or _describe(wanted["data"]))}
    annotations[ANNOTATION_CHANGED] = str(max(int(now.timestamp()), _changed_at(found) + 1))
    if found is None:
        # Without these annotations and labels, Helm would refuse to adopt a Secret that was deleted and reissued.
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
    """Return a merge patch that gives up the operator's field ownership, or None if no patch is needed."""
    owners = found["metadata"].get("managedFields") or []
    # With no entry at all, Kubernetes would assign all fields to a default manager. So keep one entry for the Secret's
    # type, which is immutable.
    kept = [one for one in owners if one["manager"] != MANAGER] or [
        {**one, "fieldsV1": {"f:type": {}}} for one in owners[:1]
    ]
    if kept == owners:
        return None
    return {"metadata": {"resourceVersion": found["metadata"]["resourceVersion"], "managedFields": kept}}


def plan_keep(current: Json, asked: Json) -> list[Json]:
    """Return a JSON patch that prevents an update from replacing a Secret's certificates with older data.

    The patch is empty if the update contains newer or identical certificates.
    """
    if asked.get("data") == current.get("data") or _changed_at(asked) > _changed_at(current):
        return []
    annotations = {key: value for key, value in _annotations(asked).items() if key not in DESCRIPTIONS}
    annotations |= {key: value for key, value in _annotations(current).items() if key in DESCRIPTIONS}
    return [
        {"op": "add", "path": "/data", "value": current.get("data") or {}},
        {"op": "add", "path": "/metadata/annotations", "value": annotations},
    ]


async def write(api: Api, release: str, wanted: Json, found: Json | None, now: datetime.datetime) -> Json:
    """Create or update a Secret that belongs to a Helm release, and return the stored Secret.

    Raises:
        ApiError: The API server rejected the write, or the Secret has been modified since it was read.
    """
    body = plan_write(release, wanted, found, now)
    if found is None:
        return await api.create(SECRET, body)
    return await api.merge(
        kind=SECRET, namespace=wanted["metadata"]["namespace"], name=wanted["metadata"]["name"], body=body
    )


async def disown(api: Api, found: Json | None) -> None:
    """Give up the operator's field ownership in a Secret or a MutatingWebhookConfiguration.

    Raises:
        ApiError: The API server rejected the write.
    """
    if found is not None and (patch := plan_disown(found)) is not None:
        kind = SECRET if found["kind"] == SECRET.name else WEBHOOKS
        metadata = found["metadata"]
        await api.merge(kind, namespace=metadata.get("namespace", ""), name=metadata["name"], body=patch)


def _describe(data: Json) -> dict[str, str]:
    """Return the expiry, DNS name and issuer annotations for a TLS Secret, computed as in the Helm chart."""
    certificate = x509.load_pem_x509_certificate(base64.b64decode(data["tls.crt"]))
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    signer = "".join(certificates_in(base64.b64decode(data["ca.crt"]))[:1]).encode()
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
