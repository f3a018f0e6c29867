"""On a laptop's quorum, declares the set of keys of a scheduled job at the job's first call.

The node writes an ordinary declaration, so a part still needs a declared parent (P1), and P3 and P12 apply.

- Only the call of a job does this. An acquire of ``namespace/name/0`` could mean a shard, and a set keeps its kind.
- Only an administrator's call does this, because that client could have declared the set itself.
- A name that was ever declared, or granted as a single lease, keeps its meaning. So a withdrawal stops the jobs.

Rejected: ``dev`` declares the set when it sees a refusal. That is too late, because a refusal is final for the caller.
Also rejected: every node with ``--auto-declare`` does this. A misspelt set in production would then run a job twice.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from leaderlease.log_fields import about
from leaderlease.node.engine.core.client_session import Session
from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.core.reads import Reading, Reads, ReadState
from leaderlease.node.engine.grants.declarations import Declarations
from leaderlease.node.engine.requests.declaring import Declaring
from leaderlease.parsing.names import split_part
from leaderlease.paxos.lease import DURATION_DEFAULT_MS
from leaderlease.paxos.register import LEASE
from leaderlease.wire.session import Spec

KEYS: Final = Spec(DURATION_DEFAULT_MS, keys=True)

logger = logging.getLogger("leaderlease.declarations")


@dataclass(eq=False, repr=False)
class JobSets:
    """Declares the sets that jobs need, if ``is_enabled``."""

    driver: Driver
    reads: Reads
    declarations: Declarations
    declaring: Declaring
    is_enabled: bool

    def is_missing(self, session: Session, name: str) -> bool:
        """Return whether the name is a key whose set this node may declare for this client."""
        parent, key = split_part(name)
        is_allowed = self.is_enabled and session.principal.is_admin
        return is_allowed and bool(key) and not self.declarations.generation(parent)

    def declare(self, session: Session, name: str, on_end: Callable[[str], None]) -> None:
        """Declare the set of a key, unless its name is in use. ``on_end`` gets why to try again later, or else ""."""
        parent, _ = split_part(name)

        def on_read(reading: Reading) -> None:
            if reading.state is ReadState.UNAVAILABLE:
                on_end(self.driver.quorum.missing(reading.answered))
            elif reading.value is not None:
                on_end("")
            else:
                self.declaring.declare(parent, KEYS, on_written, after=0, is_wanted=session.is_open)

        def on_written(_generation: int, code: str, text: str) -> None:
            if not code:
                logger.info("declared %s as a set of keys, for the job %s", parent, name, extra=about(parent))
            on_end("" if self.declarations.generation(parent) else text)

        self.reads.read(LEASE + parent, on_read)
