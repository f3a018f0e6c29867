"""Issues two CAs and three certificates, each in its own Secret, for installations without cert-manager.

- The webhook has a separate CA, because any client with a certificate signed by the nodes' CA is an administrator.
- A CA is replaced when it would expire before the certificates that it signs, or when a user requests a rotation. A
  certificate is reissued when it is about to expire, or when its names or CA have changed. No other changes are
  written.
- A new CA is trusted for a full overlap period before it starts signing, and the old CA stays trusted for a full
  overlap period after it stops signing. Every certificate in use is therefore always trusted by all components.
- If a CA's Secret is lost, the CA certificate is recovered from the Secrets of the certificates that it signed. It
  stays trusted during the rotation to a new CA.
- An expired CA is replaced immediately. It is already rejected everywhere, so an overlap period would only prolong the
  outage.
"""

import base64
import binascii
import datetime
import ipaddress
from collections.abc import Iterator, Mapping
from typing import Final

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from leaderlease.base.net.pems import certificates_in
from leaderlease.controller.actions import Action, Apply
from leaderlease.controller.kube.resource import GROUP, LABEL_MANAGED, MANAGER, Json, Kind
from leaderlease.errors import ConfigError

SECRET: Final = Kind(name="Secret", group="", version="v1", plural="secrets")
WEBHOOKS: Final = Kind(
    name="MutatingWebhookConfiguration",
    group="admissionregistration.k8s.io",
    version="v1",
    plural="mutatingwebhookconfigurations",
    is_namespaced=False,
)
WEBHOOK_NAMES: Final = tuple(
    f"{name}.{GROUP}" for name in ("inject", "singleton", "workloads", "replicas", "namespaces", "certificates")
)
ANNOTATION_ROTATE: Final = f"{GROUP}/rotate"
"""The annotation that users set on a CA's Secret to request a rotation. Each new value triggers one rotation."""
ANNOTATION_ROTATED: Final = f"{GROUP}/rotated"
"""Annotation that records the last ``ANNOTATION_ROTATE`` value that was handled."""
ANNOTATION_SINCE: Final = f"{GROUP}/since"
"""The annotation that records when the current phase of a CA rotation started, in Unix seconds."""
ANNOTATION_END: Final = f"{GROUP}/ends-at"
"""The annotation that records the signing CA's expiry in Unix seconds, because Helm cannot parse certificates."""
OVERLAP_ENTRIES: Final = ("next.crt", "next.key", "previous.crt")
"""Keys that a CA's Secret contains only during a rotation, while two CAs are trusted."""
LEEWAY: Final = datetime.timedelta(minutes=5)
"""How far new certificates are backdated, to allow for clock skew."""
CA_OF: Final = {"node": "node", "operator": "node", "webhook": "webhook"}
"""Maps each certificate to the CA that signs it."""
USAGES: Final = {
    "node": (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH),
    "operator": (ExtendedKeyUsageOID.CLIENT_AUTH,),
    "webhook": (ExtendedKeyUsageOID.SERVER_AUTH,),
}


class Lifetimes(msgspec.Struct, frozen=True):
    """The lifetimes and renewal schedule for CAs and certificates.

    Attributes:
        overlap_hours: How long both CAs are trusted during a rotation before the new CA starts signing, and again
            before the old CA is removed. This must exceed the few minutes that Secrets and annotations take to reach
            all processes.
    """

    ca_days: int = 3650
    certificate_days: int = 90
    renew_before_days: int = 30
    overlap_hours: int = 168

    @property
    def overlap(self) -> datetime.timedelta:
        """How long the old and new CAs are both trusted in each phase of a rotation."""
        return datetime.timedelta(hours=self.overlap_hours)

    @property
    def ca_renew_before(self) -> datetime.timedelta:
        """How long before its expiry a CA is replaced. This ensures that a CA outlives the certificates it signs."""
        wanted = datetime.timedelta(days=self.certificate_days) + 2 * self.overlap
        return min(wanted, datetime.timedelta(days=self.ca_days) / 3)


class Pair(msgspec.Struct, frozen=True):
    """A certificate and its private key, in PEM format."""

    certificate: bytes
    key: bytes


class CA(msgspec.Struct, frozen=True):
    """The current signing CA and, during a rotation, the next or previous CA.

    Attributes:
        signer: The current signing CA. The key is empty if it has been lost.
        coming: The next CA, which is already trusted and starts signing when the overlap period ends.
        previous: The previous CA's certificate, which stays trusted until the overlap period ends.
        since: When the current overlap period started.
        rotated: The last value of ``ANNOTATION_ROTATE`` that was handled.
    """

    signer: Pair
    coming: Pair | None = None
    previous: bytes = b""
    since: datetime.datetime | None = None
    rotated: str = ""

    @property
    def issuer(self) -> Pair:
        """The CA to use for signing new certificates."""
        return self.signer if self.signer.key or self.coming is None else self.coming

    @property
    def bundle(self) -> bytes:
        """The PEM bundle of all trusted CA certificates, starting with the signing CA."""
        others = (self.coming.certificate if self.coming else b"", self.previous)
        return "".join(certificates_in(b"\n".join((self.signer.certificate, *others)))).encode()


def next_ca(kind: str, found: CA, asked: str, lifetimes: Lifetimes, now: datetime.datetime) -> CA:
    """Return a CA's next rotation state, or ``found`` if no change is due.

    Args:
        kind: ``node`` or ``webhook``.
        found: The CA's current state.
        asked: The value of the ``ANNOTATION_ROTATE`` annotation.
        lifetimes: The CA and certificate lifetimes.
        now: The current time, as a timezone-aware datetime.
    """
    end = x509.load_pem_x509_certificate(found.signer.certificate).not_valid_after_utc
    if now >= x509.load_pem_x509_certificate((found.coming or found.signer).certificate).not_valid_after_utc:
        return CA(new_ca(_name_of(kind), now, lifetimes.ca_days), rotated=asked)
    is_over = found.since is None or now >= min(found.since + lifetimes.overlap, end)
    if found.coming is not None:
        if not is_over:
            return found
        return CA(signer=found.coming, coming=None, previous=found.signer.certificate, since=now, rotated=found.rotated)
    if found.previous:
        # The previous CA's expiry does not matter: its certificates were replaced when the overlap began.
        is_over = found.since is None or now >= found.since + lifetimes.overlap
        return CA(found.signer, rotated=found.rotated) if is_over else found
    if asked in ("", found.rotated) and now < end - lifetimes.ca_renew_before:
        return found
    return CA(
        signer=found.signer,
        coming=new_ca(_name_of(kind), now, lifetimes.ca_days),
        previous=b"",
        since=now,
        rotated=asked,
    )


def plan_certificates(
    found: Mapping[str, Json | None],
    names: Mapping[str, tuple[str, ...]],
    namespace: str,
    prefix: str,
    lifetimes: Lifetimes,
    now: datetime.datetime,
) -> tuple[list[Action], bytes]:
    """Return the actions that create or renew the TLS Secrets, along with the webhook's PEM-encoded CA bundle.

    Args:
        found: The existing Secrets, keyed by name. The value is None for a missing Secret.
        names: The DNS names and IP addresses for each certificate (``node``, ``operator`` and ``webhook``).
        namespace: The namespace that contains the Secrets.
        prefix: The prefix for the Secret names.
        lifetimes: The CA and certificate lifetimes.
        now: The current time, as a timezone-aware datetime.

    Raises:
        ConfigError: A Secret contains an invalid certificate or key.
    """
    actions: list[Action] = []
    cas: dict[str, CA] = {}
    for kind in ("node", "webhook"):
        name = f"{prefix}-{kind}-ca"
        secret = found.get(name)
        before = _ca_of(name, secret)
        asked = _annotation(secret, ANNOTATION_ROTATE)
        if before is None:
            signer = new_ca(_name_of(kind), now, lifetimes.ca_days)
            lost = certificates_in(_text(found.get(f"{prefix}-{kind}-tls"), "ca.crt"))
            after = CA(signer, rotated=asked)
            if lost and "-----END" in lost[0]:
                after = CA(Pair(lost[0].encode(), b""), signer, since=now, rotated=asked)
        else:
            after = next_ca(kind, before, asked, lifetimes, now)
        # Helm cannot remove an entry that it did not write, so the chart empties it.
        has_emptied = any(((secret or {}).get("data") or {}).get(key) == "" for key in OVERLAP_ENTRIES)
        if after != before or has_emptied:
            actions.append(Apply(SECRET, _ca_secret(namespace, name, after)))
        cas[kind] = after
    for kind, wanted in names.items():
        name = f"{prefix}-{kind}-tls"
        ca = cas[CA_OF[kind]]
        pair = _pair_of(name, found.get(name))
        soon = now + datetime.timedelta(days=lifetimes.renew_before_days)
        is_good = pair is not None and any(_is_good(pair, wanted, one, soon) for one in (ca.signer, ca.issuer))
        if pair is None or not is_good:
            pair = new_certificate(ca=ca.issuer, kind=kind, names=wanted, now=now, days=lifetimes.certificate_days)
        if not is_good or _text(found.get(name), "ca.crt") != ca.bundle:
            actions.append(Apply(SECRET, _secret(namespace, name, pair, ca.bundle)))
    return actions, cas["webhook"].bundle


def plan_webhook(name: str, found: Json, ca: bytes) -> list[Action]:
    """Return the action that updates the webhook configuration's ``caBundle``, or no actions if it is up to date."""
    bundle = base64.b64encode(ca).decode()
    ours = [one for one in found.get("webhooks") or () if one["name"] in WEBHOOK_NAMES]
    if all((one.get("clientConfig") or {}).get("caBundle") == bundle for one in ours):
        return []
    entries = [{"name": one["name"], "clientConfig": {"caBundle": bundle}} for one in ours]
    body = {"apiVersion": WEBHOOKS.api_version, "kind": WEBHOOKS.name, "metadata": {"name": name}, "webhooks": entries}
    return [Apply(WEBHOOKS, body)]


def new_ca(name: str, now: datetime.datetime, days: int) -> Pair:
    """Create a self-signed CA that can issue leaf certificates but not intermediate CAs."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    public = key.public_key()
    identifier = x509.SubjectKeyIdentifier.from_public_key(public)
    usage = _key_usage(is_ca=True)
    builder = (
        _builder(subject, subject, public, now, days)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(identifier, critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False)
    )
    return _pair(builder.sign(key, hashes.SHA256()), key)


def new_certificate(ca: Pair, kind: str, names: tuple[str, ...], now: datetime.datetime, days: int) -> Pair:
    """Issue a certificate signed by ``ca``. ``kind`` is ``node``, ``operator`` or ``webhook``."""
    issuer = x509.load_pem_x509_certificate(ca.certificate)
    signer = serialization.load_pem_private_key(ca.key, None)
    assert isinstance(signer, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey)  # Helm's CAs have RSA keys
    key = ec.generate_private_key(ec.SECP256R1())
    public = key.public_key()
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"leaderlease-{kind}")])
    try:
        # Copy the issuer's key identifier: tools derive it from the key in different ways, and OpenSSL cannot find the
        # CA if the identifiers differ.
        identifier = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        identifier = x509.SubjectKeyIdentifier.from_public_key(signer.public_key())
    by = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)
    usage = _key_usage(is_ca=False)
    builder = (
        _builder(subject, issuer.subject, public, now, days)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.ExtendedKeyUsage(USAGES[kind]), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
        .add_extension(by, critical=False)
        .add_extension(x509.SubjectAlternativeName(_general_names(names)), critical=False)
    )
    return _pair(builder.sign(signer, hashes.SHA256()), key)


def _key_usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )


def _builder(
    subject: x509.Name, issuer: x509.Name, public: ec.EllipticCurvePublicKey, now: datetime.datetime, days: int
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - LEEWAY)
        .not_valid_after(now + datetime.timedelta(days=days))
    )


def _pair(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> Pair:
    key_pem = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return Pair(certificate.public_bytes(serialization.Encoding.PEM), key_pem)


def _general_names(names: tuple[str, ...]) -> list[x509.GeneralName]:
    return [found for name in names for found in _one_name(name)]


def _one_name(name: str) -> Iterator[x509.GeneralName]:
    try:
        yield x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        yield x509.DNSName(name)


def _is_good(pair: Pair, names: tuple[str, ...], ca: Pair, until: datetime.datetime) -> bool:
    certificate = x509.load_pem_x509_certificate(pair.certificate)
    issuer = x509.load_pem_x509_certificate(ca.certificate)
    try:
        certificate.verify_directly_issued_by(issuer)
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except ValueError, TypeError, InvalidSignature, x509.ExtensionNotFound:
        return False
    return set(found) == set(_general_names(names)) and certificate.not_valid_after_utc > until


def _name_of(kind: str) -> str:
    return f"leaderlease-{kind}-ca"


def _annotation(secret: Json | None, name: str) -> str:
    return str(((secret or {}).get("metadata", {}).get("annotations") or {}).get(name, ""))


def _text(secret: Json | None, key: str) -> bytes:
    """Return the base64-decoded value of ``key`` in a Secret, or empty bytes if the key is missing."""
    return base64.b64decode(((secret or {}).get("data") or {}).get(key) or b"")


def _pair_of(name: str, secret: Json | None, certificate: str = "tls.crt", key: str = "tls.key") -> Pair | None:
    try:
        pair = Pair(_text(secret, certificate), _text(secret, key))
        if not pair.certificate or not pair.key:
            return None
        x509.load_pem_x509_certificate(pair.certificate)
        serialization.load_pem_private_key(pair.key, None)
    except (ValueError, binascii.Error) as error:
        raise ConfigError(
            f"Secret {name} must contain a certificate and its key ({error}); restore it from a backup, or save a "
            "copy and delete the Secret to have it reissued with a new key"
        ) from error
    return pair


def _ca_of(name: str, secret: Json | None) -> CA | None:
    signer = _pair_of(name, secret)
    coming = _pair_of(name, secret, certificate="next.crt", key="next.key")
    if signer is None and coming is not None:
        signer = Pair(_text(secret, "tls.crt"), b"")
    if signer is None:
        return None
    since = _annotation(secret, ANNOTATION_SINCE)
    return CA(
        signer=signer,
        coming=coming,
        previous=_text(secret, "previous.crt"),
        since=datetime.datetime.fromtimestamp(int(since), datetime.UTC) if since.isdigit() else None,
        rotated=_annotation(secret, ANNOTATION_ROTATED),
    )


def _ca_secret(namespace: str, name: str, ca: CA) -> Json:
    coming = ca.coming
    more = {"next.crt": coming.certificate, "next.key": coming.key} if coming is not None else {}
    if ca.previous:
        more["previous.crt"] = ca.previous
    body = _secret(namespace, name, ca.signer, ca.bundle, more)
    end = x509.load_pem_x509_certificate(ca.signer.certificate).not_valid_after_utc
    annotations = {ANNOTATION_END: str(int(end.timestamp()))}
    if ca.since is not None:
        annotations[ANNOTATION_SINCE] = str(int(ca.since.timestamp()))
    if ca.rotated:
        annotations[ANNOTATION_ROTATED] = ca.rotated
    body["metadata"]["annotations"] = annotations
    return body


def _secret(namespace: str, name: str, pair: Pair, ca: bytes, more: Mapping[str, bytes] | None = None) -> Json:
    content = {"ca.crt": ca, "tls.crt": pair.certificate, "tls.key": pair.key, **(more or {})}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "namespace": namespace, "labels": {LABEL_MANAGED: MANAGER}},
        "type": "kubernetes.io/tls",
        "data": {key: base64.b64encode(value).decode() for key, value in content.items()},
    }
