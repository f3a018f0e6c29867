"""Reads the cause from the messages of a node.

Nodes send a code beside each sentence. Those of 0.11.0 and earlier send only the sentence, and this is the one module
that translates it. Their texts can no longer change, so add no pattern here.
"""

import re
from typing import Final

from leaderlease.errors import CauseCode, Refusal
from leaderlease.net.reasons import STALLED
from leaderlease.wire.session import Applicant, Failed, GoAway, KeptAlive, Refused
from leaderlease.wire.session.handshake import DISKS_LOST, UNAUTHENTICATED
from leaderlease.wire.standing import WAITING, Standing

_REFUSALS: Final = (
    (r"\S+ is not declared\b", CauseCode.NOT_DECLARED, ""),
    (r"\S+ is Paused: ", CauseCode.PAUSED, ""),
    (r"\S+ is ObserveOnly: ", CauseCode.OBSERVE_ONLY, ""),
    (r"\S+ does not admit ", CauseCode.NOT_ADMITTED, "identities"),
    (r"\S+ admits only the service accounts ", CauseCode.NOT_ADMITTED, "service_accounts"),
    (r"\S+ .* is not a pod that candidates.podSelector matches", CauseCode.NOT_ADMITTED, "pods"),
    (r"\S+ new keys are refused ", CauseCode.NOT_ADMITTED, "keys"),
    (r"\S+ (is a set of|is not a shard of|\S+ is a single lease,) ", CauseCode.SET_MISMATCH, ""),
    (r"\S+ permanent locks cannot be granted yet", CauseCode.LOCKS_WAITING, ""),
    (
        r"only an administrator may |.* (may use only leases|does not belong to|is a viewer) ",
        CauseCode.NOT_ADMITTED,
        "",
    ),
)
_OBSTACLES: Final = {
    "it cannot reach a majority of the nodes": CauseCode.NO_MAJORITY,
    "its disk does not answer": STALLED,
}
_FOUNDING: Final = re.compile(
    r"era \d+ begins |refuses to begin era |the cluster is given up for era |all initial members must be "
    r"|all founders are ready |listens for |waits until the other founders "
)
_BAD_TOKEN: Final = ("token: ", "this quorum requires a ", "this node has not received the keys")


def refusal_in(message: Failed | Applicant) -> Refusal:
    """Return why a node has refused a request."""
    text = message.text if isinstance(message, Failed) else message.refusal
    return Refusal(message.cause, text, message.field) if message.cause else earlier_refusal(text)


def earlier_refusal(text: str) -> Refusal:
    """Return the refusal that a node of 0.11.0 or earlier means by ``text``."""
    found = (Refusal(cause, text, field) for pattern, cause, field in _REFUSALS if re.match(pattern, text))
    return next(found, Refusal(CauseCode.REQUEST_REFUSED, text))


def obstacle_in(message: GoAway | KeptAlive) -> str:
    """Return ``NoMajority`` or ``DiskStalled`` if a node cannot serve for now, and otherwise another code or none."""
    return message.cause or _OBSTACLES.get(message.reason if isinstance(message, GoAway) else message.obstacle, "")


def cause_of_rejection(message: Refused) -> str:
    """Return why a node has refused a connection."""
    if message.cause:
        return message.cause
    if message.code == UNAUTHENTICATED or message.text.startswith(_BAD_TOKEN):
        return CauseCode.TOKEN_REFUSED
    if message.code == DISKS_LOST:
        return CauseCode.DISKS_LOST
    is_founding = message.code == WAITING and _FOUNDING.match(message.text)
    return CauseCode.WAITING_FOR_ERA if is_founding else CauseCode.REQUEST_REFUSED


def cause_of_standing(standing: Standing) -> str:
    """Return ``DisksLost`` or ``WaitingForEra`` if that is why a node does not serve, and otherwise another or none."""
    if standing.cause:
        return standing.cause
    if standing.reason.startswith("disks lost"):
        return CauseCode.DISKS_LOST
    return CauseCode.WAITING_FOR_ERA if standing.state == WAITING and _FOUNDING.match(standing.reason) else ""


def knows_only_pods(text: str) -> bool:
    """Return whether a node refuses a token because its release has no accounts for viewers and administrators."""
    return "not bound to a pod" in text
