"""The election of a pod that must not compete, such as a copy that ``kubectl debug`` has made."""

from typing import Final

from leaderlease.conventions.endpoint import Code
from leaderlease.endpoint.election import records
from leaderlease.endpoint.messages import Record, Refusal, Standing, Write
from leaderlease.errors import CauseCode

IDLE: Final = "this pod lacks the label leaderlease.dev/inject, so its Lease endpoint does not compete"


class Idle:
    """An ``Election`` in which the program remains a standby."""

    async def read(self) -> Record:
        """Answer a GET: somebody else holds the Lease."""
        return records.foreign(records.UNKNOWN, 0)

    async def write(self, write: Write) -> Refusal:
        """Refuse a PUT or PATCH."""
        return Refusal(Code.NODE_REFUSED, IDLE)

    def standing(self) -> Standing:
        """Return the state, which never changes."""
        return Standing(phase="free", trouble=IDLE, cause=CauseCode.INJECTION_MISSED)
