"""Events that a session core reports to its driver."""

from dataclasses import dataclass

from leaderlease.client.core.campaign import Campaign
from leaderlease.client.core.requests import Request, Watch
from leaderlease.errors import LeaderLeaseError
from leaderlease.wire.session import Denied, Hello
from leaderlease.wire.session.members import Endpoints


@dataclass(frozen=True, slots=True)
class Ready:
    """A node has sent its hello, so requests can be sent."""

    hello: Hello


@dataclass(frozen=True, slots=True)
class Announced:
    """The node has said where the members serve clients."""

    endpoints: Endpoints


@dataclass(frozen=True, slots=True)
class Ended:
    """The connection must be closed, or is closed."""

    reason: str


@dataclass(frozen=True, slots=True)
class Won:
    """The campaign holds its lease."""

    campaign: Campaign


@dataclass(frozen=True, slots=True)
class Rejected:
    """The campaign has ended: another client holds the lease, or the request failed."""

    campaign: Campaign
    denied: Denied | None
    error: LeaderLeaseError | None


@dataclass(frozen=True, slots=True)
class Blocked:
    """The campaign waits until an administrator acts; ``text`` says how."""

    campaign: Campaign
    text: str


@dataclass(frozen=True, slots=True)
class Lapsed:
    """The campaign has lost its lease."""

    campaign: Campaign
    reason: str


@dataclass(frozen=True, slots=True)
class StepDown:
    """The holder is asked to step down."""

    campaign: Campaign
    successor: str


@dataclass(frozen=True, slots=True)
class Replied:
    """A request was answered; ``message`` is of the kind that it asks for."""

    request: Request
    message: object


@dataclass(frozen=True, slots=True)
class Failure:
    """A request failed."""

    request: Request
    error: LeaderLeaseError


@dataclass(frozen=True, slots=True)
class Observed:
    """A watch has something new in its buffer, or has ended with an error."""

    watch: Watch
    error: LeaderLeaseError | None = None


Event = Ready | Announced | Ended | Won | Rejected | Blocked | Lapsed | StepDown | Replied | Failure | Observed
