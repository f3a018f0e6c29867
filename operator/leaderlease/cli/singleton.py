"""The script that takes the place of ``/leaderlease/run``: ``leaderlease run`` with the arguments as its command.

Each option of ``run`` gets a variable here. The command itself has none for most, because a nested ``run`` would
inherit them.
"""

import signal
import sys

from leaderlease.run.singleton.isolation import ignore_image, program_environment
from leaderlease.run.singleton.state import STARTING, State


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

    for option in run.params:
        if isinstance(option, click.Option) and option.envvar is None:
            option.envvar, option.show_envvar = variable_of(option.opts[0]), True
    command = argv[1:] if argv[:1] == ("--",) else argv
    return cli.main(["run", "--", *command], obj=Singleton(state, environment))


if __name__ == "__main__":
    sys.exit(main(*sys.argv))
