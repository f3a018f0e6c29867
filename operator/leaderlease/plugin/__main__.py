"""The entry point of ``kubectl-leaderlease`` and ``python -m leaderlease.plugin``."""

import signal
import sys


def main() -> int:
    """Run one command and return its exit code. Ctrl-C exits without a traceback, even during imports."""
    is_default = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if is_default:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    from leaderlease.plugin.commands import main as run

    if is_default:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    return run()


if __name__ == "__main__":
    sys.exit(main())
