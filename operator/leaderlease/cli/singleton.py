"""The script that takes the place of ``/leaderlease/run``: ``leaderlease run`` with the arguments as its command.

Each option of ``run`` gets a variable here. The command itself has none for most, because a nested ``run`` would
inherit them.
"""

import signal
import sys
from collections.abc import Collection
from difflib import get_close_matches
from typing import Final

from leaderlease.run.singleton.isolation import ignore_image, program_environment
from leaderlease.run.singleton.state import STARTING, State

PREFIX: Final = "LEADERLEASE_"
SIMILARITY_MIN: Final = 0.85
"""Minimum difflib similarity at which a variable counts as a misspelling of an option."""


def main(script: str, *argv: str) -> int:
    """Run the program under the pod's lease, and return the exit code."""
    # The kernel gives process 1 no default actions, so a pod that is deleted now would stay for its grace period.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    state = State(script)
    state.report(STARTING)
    environment = program_environment()
    ignore_image()

    import click

    from leaderlease import cli
    from leaderlease.cli.run import Singleton, run
    from leaderlease.cli.types import variable_of

    options = {variable_of(one.opts[0]): one for one in run.params if isinstance(one, click.Option)}
    for variable, option in options.items():
        option.envvar, option.show_envvar = option.envvar or variable, True
    if mistake := _misspelling(environment, options):
        print(f"{cli.PROGRAM}: {mistake}", file=sys.stderr)
        return cli.EXIT_USAGE
    command = argv[1:] if argv[:1] == ("--",) else argv
    return cli.main(["run", "--", *command], obj=Singleton(state, environment))


def _misspelling(given: Collection[str], known: Collection[str]) -> str:
    """Describe a variable that is almost that of an option. Without its period, a job could run twice."""
    options = [name.removeprefix(PREFIX) for name in known]
    for name in given:
        if name.startswith(PREFIX) and name not in known:
            for near in get_close_matches(name.removeprefix(PREFIX), options, 1, SIMILARITY_MIN):
                return f"variable {name}: unknown option; did you mean {PREFIX}{near}?"
    return ""


if __name__ == "__main__":
    sys.exit(main(*sys.argv))
