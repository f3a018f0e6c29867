"""The script that takes the place of ``/leaderlease/run``: ``leaderlease run`` with the arguments as its command.

Each option of ``run`` gets a variable here. The command itself has none for most, because a nested ``run`` would
inherit them.
"""

import signal
import sys
from collections.abc import Collection
from functools import partial

from leaderlease.conventions.singleton import VARIABLE_ADDRESS
from leaderlease.run.singleton.isolation import ignore_image, program_environment
from leaderlease.run.singleton.state import State


def main(script: str, *argv: str) -> int:
    """Run the program under the pod's lease, and return the exit code."""
    # The kernel gives process 1 no default actions, so a pod that is deleted now would stay for its grace period.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    state = State(script)
    state.reset()
    environment = program_environment()
    ignore_image()

    import click

    from leaderlease import cli
    from leaderlease.cli.run import Singleton, run
    from leaderlease.cli.types import variable_of

    options = {variable_of(one.opts[0]): one for one in run.params if isinstance(one, click.Option)}
    for variable, option in options.items():
        option.envvar, option.show_envvar = option.envvar or variable, True
    # click calls this when the log has its format, and before it can miss an option whose variable is misspelt.
    cli.root.callback = partial(_refuse_misspelling, environment.keys() - {VARIABLE_ADDRESS}, options)
    command = argv[1:] if argv[:1] == ("--",) else argv
    return cli.main(["run", "--", *command], obj=Singleton(state, environment))


def _refuse_misspelling(given: Collection[str], known: Collection[str]) -> None:
    """Refuse a variable that is almost that of an option. Without its period, a job could run twice."""
    from leaderlease.cli.types import SIMILARITY_MIN, VARIABLE_PREFIX
    from leaderlease.errors import ConfigError

    options = [name.removeprefix(VARIABLE_PREFIX) for name in known]
    for name in sorted(given):
        if name.startswith(VARIABLE_PREFIX) and name not in known:
            from difflib import get_close_matches

            for near in get_close_matches(name.removeprefix(VARIABLE_PREFIX), options, 1, SIMILARITY_MIN):
                raise ConfigError(f"variable {name}: unknown option; did you mean {VARIABLE_PREFIX}{near}?")


if __name__ == "__main__":
    sys.exit(main(*sys.argv))
