"""Request bodies for the Lease endpoint, and a way to build more in protobuf.

The constants were recorded from ``Leases().Update`` of client-go 0.36.2, for the Lease ``SERVE_AS`` at ``VERSION``.
"""

from leaderlease.base.http.messages import Request

SERVE_AS = "kube-system/my.controller"
COLLECTION = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
PATH = f"{COLLECTION}/my.controller"
VERSION = "1099511627783"
JSON = "application/json"
MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
PROTOBUF = "application/vnd.kubernetes.protobuf"

GO_CLAIM = bytes.fromhex(
    "6b3873000a1f0a16636f6f7264696e6174696f6e2e6b38732e696f2f763112054c6561736512a7010a5c0a0d6d792e636f6e74726f6c6c65"
    "7212001a0b6b7562652d73797374656d22002a00320d313039393531313632373738333800420062250a146c65616465726c656173652e64"
    "65762f7465726d120d3130393935313136323737383312470a08706f642d615fc3bc100f1a0b0880a4a7da06108094ef3a220b0880a4a7da"
    "06108094ef3a280132164f6c64657374456d756c6174696f6e56657273696f6e3a05706f642d621a002200"
)
"""A claim by ``pod-a_ü`` for 15 s, with every field of the spec."""
GO_RELEASE = bytes.fromhex(
    "6b3873000a1f0a16636f6f7264696e6174696f6e2e6b38732e696f2f763112054c656173651280010a5c0a0d6d792e636f6e74726f6c6c65"
    "7212001a0b6b7562652d73797374656d22002a00320d313039393531313632373738333800420062250a146c65616465726c656173652e64"
    "65762f7465726d120d3130393935313136323737383312200a0010011a0b0880a4a7da06108094ef3a220b0880a4a7da06108094ef3a2800"
    "1a002200"
)
"""An empty holder for 1 s, as client-go releases."""
GO_NEGATIVE = bytes.fromhex(
    "6b3873000a1f0a16636f6f7264696e6174696f6e2e6b38732e696f2f763112054c6561736512720a5c0a0d6d792e636f6e74726f6c6c6572"
    "12001a0b6b7562652d73797374656d22002a00320d313039393531313632373738333800420062250a146c65616465726c656173652e6465"
    "762f7465726d120d3130393935313136323737383312120a05706f642d6110fbffffffffffffffff011a002200"
)
"""A claim by ``pod-a`` for -5 s."""
GO_EMPTY = bytes.fromhex(
    "6b3873000a1f0a16636f6f7264696e6174696f6e2e6b38732e696f2f763112054c6561736512600a5c0a0d6d792e636f6e74726f6c6c6572"
    "12001a0b6b7562652d73797374656d22002a00320d313039393531313632373738333800420062250a146c65616465726c656173652e6465"
    "762f7465726d120d3130393935313136323737383312001a002200"
)
"""An empty spec."""


def varint(value: int) -> bytes:
    """Encode a number. A negative one takes ten bytes."""
    if value < 0:
        value += 1 << 64
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + varint(value >> 7)


def field(number: int, value: int | str | bytes) -> bytes:
    """Encode a field that holds a number, text or a message."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    data = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(data)) + data


def enveloped(lease: bytes, *, kind: str = "Lease") -> bytes:
    """Wrap the fields of a Lease as Kubernetes does."""
    return b"k8s\x00" + field(1, field(1, "coordination.k8s.io/v1") + field(2, kind)) + field(2, lease)


def request(
    method: str, body: bytes = b"", media_type: str | None = None, *, path: str = PATH, **headers: str
) -> Request:
    """Return a request as the server hands it over. An underscore in the name of a header stands for a hyphen."""
    sent = {"host": "127.0.0.1:4042", **{name.replace("_", "-"): value for name, value in headers.items()}}
    if media_type is not None:
        sent["content-type"] = media_type
    return Request(method=method, path=path, query={}, headers=sent, body=body)
