"""What a step of the election asks for. The effects of a step are carried out in their order."""

import msgspec

from leaderlease.endpoint.election.state import Claim
from leaderlease.endpoint.messages import Record, Refusal


class Answer(msgspec.Struct, frozen=True):
    """Answer a write."""

    request: int
    answer: Record | Refusal


class ReadDeclaration(msgspec.Struct, frozen=True):
    """Read the declaration from a majority. The result is ``DeclarationRead`` or ``Failed``."""

    attempt: int


class Acquire(msgspec.Struct, frozen=True):
    """Try to acquire the lease with a new nonce. The result is ``Granted`` or ``Failed``.

    ``duration_s`` applies only if the lease is not declared.
    """

    attempt: int
    duration_s: int


class Resume(msgspec.Struct, frozen=True):
    """Continue the term of the previous process with its nonce. The result is ``Granted`` or ``Failed``."""

    attempt: int
    duration_s: int


class Renew(msgspec.Struct, frozen=True):
    """Send a renewal now. If it confirms the lease within ``timeout_ms``, the result is ``Renewed``."""

    request: int
    timeout_ms: float


class Announce(msgspec.Struct, frozen=True):
    """Report that the lease is claimed."""

    claim: Claim


class Store(msgspec.Struct, frozen=True):
    """Save the claim with its nonce and present validity, so that a restarted endpoint can resume it."""

    claim: Claim


class Erase(msgspec.Struct, frozen=True):
    """Remove the saved claim."""


class Release(msgspec.Struct, frozen=True):
    """Release the granted lease."""

    reason: str


class LetExpire(msgspec.Struct, frozen=True):
    """Stop renewing the granted lease."""

    reason: str


Effect = Answer | ReadDeclaration | Acquire | Resume | Renew | Announce | Store | Erase | Release | LetExpire
