"""The inputs of the election. ``attempt`` is the number that the effect had which an event answers."""

import msgspec

from leaderlease.endpoint.messages import Refusal, Write
from leaderlease.wire.spec import Spec


class Written(msgspec.Struct, frozen=True):
    """A PUT or PATCH has arrived."""

    request: int
    write: Write


class DeclarationRead(msgspec.Struct, frozen=True):
    """A majority has reported the declaration. ``spec`` is None if the lease is not declared."""

    attempt: int
    spec: Spec | None


class Granted(msgspec.Struct, frozen=True, kw_only=True):
    """The quorum has granted or resumed the lease. ``duration_ms`` is None for a permanent lock."""

    attempt: int
    term: int
    duration_ms: int | None


class Failed(msgspec.Struct, frozen=True):
    """A request of a claim was denied or refused, or got no answer."""

    attempt: int
    refusal: Refusal


class Renewed(msgspec.Struct, frozen=True):
    """A renewal that was sent after the write ``request`` arrived has confirmed the lease."""

    request: int


class Lost(msgspec.Struct, frozen=True):
    """The granted lease was lost, and will expire."""

    attempt: int


class Inherited(msgspec.Struct, frozen=True, kw_only=True):
    """The previous process has left a claim that is still valid (L8)."""

    claimant: str
    asked_s: int
    term: int


class TimePassed(msgspec.Struct, frozen=True):
    """The time that ``due_ms`` returned has come."""


class ProgramEnded(msgspec.Struct, frozen=True):
    """The endpoint exits, and assumes that the program has ended before it (L8)."""


class ClientConnected(msgspec.Struct, frozen=True):
    """A client has opened a connection, so something in the pod is running."""


Event = (
    ClientConnected
    | Written
    | DeclarationRead
    | Granted
    | Failed
    | Renewed
    | Lost
    | Inherited
    | TimePassed
    | ProgramEnded
)
