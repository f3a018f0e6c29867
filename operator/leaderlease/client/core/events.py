"""Events that ``SessionCore`` reports to the I/O layer."""

from dataclasses import dataclass

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.confirmations import Confirmation
from leaderlease.client.core.requests import Request, Watch
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import Denied, Hello
from leaderlease.wire.session.members import Endpoints


@dataclass(frozen=True, slots=True)
class Ready:
    """The handshake with a node has completed, so requests can be sent."""

    hello: Hello


@dataclass(frozen=True, slots=True)
class Announced:
    """The connected node has sent the addresses at which clients can reach the quorum's members."""

    endpoints: Endpoints


@dataclass(frozen=True, slots=True)
class Won:
    """The client has acquired the lease."""

    campaign: Campaign


@dataclass(frozen=True, slots=True)
class Rejected:
    """The lease was not acquired, because another client holds it or the request failed."""

    campaign: Campaign
    denied: Denied | None
    error: LeaderLeaseError | None


@dataclass(frozen=True, slots=True)
class Blocked:
    """The lease cannot be granted until an administrator acts. ``text`` explains what to do."""

    campaign: Campaign
    text: str


@dataclass(frozen=True, slots=True)
class Lapsed:
    """The client has lost the lease."""

    campaign: Campaign
    reason: str


@dataclass(frozen=True, slots=True)
class StepDown:
    """The lease holder has been asked to step down."""

    campaign: Campaign
    successor: str


@dataclass(frozen=True, slots=True)
class Decided:
    """A call that waited for a renewal has its answer."""

    confirmation: Confirmation
    is_confirmed: bool


@dataclass(frozen=True, slots=True)
class Replied:
    """A response to ``request`` has arrived. The type of ``message`` depends on the request."""

    request: Request
    message: object


@dataclass(frozen=True, slots=True)
class Failure:
    """A request failed."""

    request: Request
    error: LeaderLeaseError


@dataclass(frozen=True, slots=True)
class Observed:
    """A watch has new lease transitions ready to be read, or has failed with an error."""

    watch: Watch
    error: LeaderLeaseError | None = None


Event = Ready | Announced | Won | Rejected | Blocked | Lapsed | StepDown | Decided | Replied | Failure | Observed
