"""The floor that an administrator asks for, which raises the next term of every lease (K9). Pure."""

from typing import Final

from leaderlease.errors import ConfigError
from leaderlease.paxos.membership import ERA_BITS, ERA_MAX

RAISE_MAX: Final = 1 << (ERA_BITS - 1)
"""How far above the start of its era a floor may be raised. The other half of the era's terms is left for grants."""


def check_raise(above: int, era: int) -> None:
    """Refuse a floor under which terms could reach the next era: a recovery would then repeat them.

    Raises:
        ConfigError: The text names the era that has such terms.
    """
    most = (era << ERA_BITS) + RAISE_MAX
    if above <= most:
        return
    needed = (above >> ERA_BITS) + 1
    step = (
        f"For higher terms, begin era {needed} (`leaderlease help fencing`)"
        if needed <= ERA_MAX
        else "No era has higher terms: reset the term that the resource has stored"
    )
    raise ConfigError(f"above: {above} must be at most {most} in era {era}; nothing was changed. {step}")
