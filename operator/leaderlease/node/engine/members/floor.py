"""Validates the minimum term requested by an administrator. The minimum applies to every lease's next grant (K9)."""

from typing import Final

from leaderlease.parsing.values import refuse
from leaderlease.paxos.membership import ERA_BITS, ERA_MAX

RAISE_MAX: Final = 1 << (ERA_BITS - 1)
"""Maximum offset of the minimum term from the start of its era. Half of the era's terms are reserved for grants."""


def check_raise(above: int, era: int) -> None:
    """Check that the requested minimum term, ``above``, is well below the terms reserved for the next recovery.

    Each era (cluster generation) has its own range of terms. Without this check, terms could grow into the next era's
    range, and a later disaster recovery would reuse them.

    Raises:
        ConfigError: ``above`` is too high. The message names an era whose terms are high enough.
    """
    most = (era << ERA_BITS) + RAISE_MAX
    if above <= most:
        return
    needed = (above >> ERA_BITS) + 1
    step = (
        f"For higher terms, begin era {needed} (see `leaderlease help fencing`)"
        if needed <= ERA_MAX
        else "No era allows such a high term; reset the term stored in the protected resource"
    )
    refuse("above", above, f"at most {most} in era {era}; nothing was changed. {step}")
