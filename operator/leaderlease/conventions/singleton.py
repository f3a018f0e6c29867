"""What injection and the agent's image agree on for a singleton: a program that runs under a copy of the wrapper.

Manifests from ``leaderlease inject`` contain these paths, so they do not depend on the names of our modules.
"""

TYPE_CHECKING = False  # Every probe imports this module, and ``typing`` would cost more than the probe itself.
if TYPE_CHECKING:
    from typing import Final

DIRECTORY: Final = "/leaderlease"
"""Where the program's container has the copy."""
MARKER: Final = f"{DIRECTORY}/run"
"""The first word of a command that asks for the wrapper. There is no such file, so only an injected pod can start."""
IN_IMAGE: Final = "/opt/leaderlease-wrapper"
"""Where the agent's image has the copy."""

LOADER: Final = "ld.so"
LIBRARIES: Final = "lib"
INTERPRETER: Final = "bin/python3"
WRAPPER: Final = "wrapper.pyc"
PROBE: Final = "probe.pyc"
STATE: Final = "state"
"""The folder of the copy on which a memory volume is mounted."""
VARIABLE_ADDRESS: Final = "LEADERLEASE_POD_IP"
VARIABLE_STOP_SIGNAL: Final = "LEADERLEASE_STOP_SIGNAL"
"""The variable of ``leaderlease run --stop-signal``."""
VARIABLE_VERDICT_FILE: Final = "LEADERLEASE_VERDICT_FILE"
"""The file that says whether a standby is ready, or else why not. Without the variable, it is ready."""
STANDBY_READY: Final = "ready"
"""The content of that file if the standby is ready."""
STANDBY_SELECTED: Final = "ServiceSelectsStandby"
"""Its first word if only a Service keeps the standby from being ready."""
VARIABLE_GRACE: Final = "LEADERLEASE_POD_GRACE_SECONDS"
"""How long the program has to end at a handover. Without the variable, it has no limit."""


def is_proven(verdict: str) -> bool:
    """Return whether the content of the verdict file shows that the pod's revision has passed its trial."""
    return verdict.partition(":")[0] in (STANDBY_READY, STANDBY_SELECTED)


def command(script: str, directory: str = DIRECTORY) -> list[str]:
    """Return the words that run ``WRAPPER`` or ``PROBE`` without any file or Python setting of the program's image."""
    loader = [f"{directory}/{LOADER}", "--library-path", f"{directory}/{LIBRARIES}"]
    return [*loader, f"{directory}/{INTERPRETER}", "-ISB", f"{directory}/{script}"]
