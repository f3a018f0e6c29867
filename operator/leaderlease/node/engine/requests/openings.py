"""Decides whether a declaration with ``replaces`` may be written, which opens the lease to Lease endpoints (L21).

- The field is introduced only if every member has reported a protocol level that keeps it. The latest report to this
  process counts, even if the member is down now.
- A declaration that keeps the current value of the field needs no reports, so a member that is down cannot block
  changes to an open declaration.
- A declaration from an earlier era is not replaced by an open one. Its generation may be one that an operator read
  before the recovery, while the write that closed the declaration afterwards was lost (F9).
"""

from collections.abc import Callable
from typing import Final

from leaderlease.node.engine.core.driver import Driver
from leaderlease.node.engine.grants.declarations import Declarations, Exact, OnEnd
from leaderlease.paxos.membership import Member
from leaderlease.wire.session import REPLACES_LEVEL, Spec

REPORT_WAIT_MS: Final = 2_000
REPORT_POLL_MS: Final = 100
"""How long a request waits for a member that has not reported yet, and how often it checks.

A node that has just started serves clients as soon as it has reached a majority.
"""


class Openings:
    """Checks and writes declarations that set ``replaces``."""

    def __init__(self, driver: Driver, declarations: Declarations) -> None:
        self._driver = driver
        self._declarations = declarations

    def declare(self, name: str, spec: Spec, on_end: OnEnd, after: int | None) -> None:
        """Write an open declaration as ``Declarations.declare`` does, if the conditions above are met."""

        def on_read(current: Exact | None, text: str) -> None:
            if current is None:
                on_end(0, "quorum", text)
                return

            def write() -> None:
                self._declarations.declare(name, spec, on_end, current.generation if after is None else after)

            if current.is_carried:
                advice = "declare the lease without replaces first"
                on_end(0, "refused", f"{name}: replaces: the declaration comes from before a recovery; {advice}")
            elif current.spec is not None and current.spec.replaces == spec.replaces:
                write()
            else:
                self._await_levels(name, write, on_end, self._driver.ports.now_ms() + REPORT_WAIT_MS)

        self._declarations.read_exact(name, on_read)

    def _await_levels(self, name: str, write: Callable[[], None], on_end: OnEnd, until_ms: int) -> None:
        driver = self._driver
        others = [one for one in driver.configuration.members if one.uuid != driver.member]
        levels = {one: driver.ports.level_of(one.uuid) for one in others}
        lacking = {one: level for one, level in levels.items() if level is None or level < REPLACES_LEVEL}
        if not lacking:
            write()
        elif set(lacking.values()) == {None} and driver.ports.now_ms() < until_ms:
            driver.ports.call_later(REPORT_POLL_MS, lambda: self._await_levels(name, write, on_end, until_ms))
        else:
            reasons = "; ".join(_describe(member, level) for member, level in lacking.items())
            needs = f"every member needs protocol level {REPLACES_LEVEL} (version 0.9.0)"
            on_end(0, "refused", f"{name}: replaces: {needs}, but {reasons}")


def _describe(member: Member, level: int | None) -> str:
    if level is None:
        return f"{member.name} has not reported its level since this node started: start or replace it"
    return f"{member.name} has level {level}: upgrade it"
