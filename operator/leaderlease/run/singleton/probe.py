"""Runs a probe or the ``preStop`` hook of a singleton, if its program runs. The kubelet would restart a standby.

The first argument is ``liveness``, ``readiness`` or ``preStop``. The rest is a check, which passes if it is empty:

- ``exec TIMEOUT WORD...``, ``tcp TIMEOUT HOST PORT``, and ``http`` or ``https TIMEOUT HOST PORT TARGET HEADER...`` are
  the kubelet's actions. An empty host is the pod's address, and the timeout 0 is none.
- ``after SECONDS CHECK`` passes until the program has run for that time.
- ``once CHECK`` is the startup probe. After it has passed, it passes until the program is started again.
- ``startup SECONDS COUNT WORD... CHECK`` tries the check in its ``COUNT`` words, and passes, until the startup probe
  has passed or the program has run for that time. Then the last check decides.

``preStop`` also tells the wrapper that the next signal is the container's stop signal.

The script shares the container's CPU limit, so it imports only what its check needs.
"""

import os
import sys
import time

from leaderlease.run.singleton.isolation import program_environment
from leaderlease.run.singleton.state import LEADER, STARTING, State


def main(script: str, kind: str, *check: str) -> str:
    """Return why the probe fails, or an empty string."""
    state = State(script)
    if kind == "preStop":
        try:
            state.set_stopping()
        except OSError as error:
            print(f"the wrapper cannot learn that the container is being stopped: {error}")
    role, start = state.read()
    if role == LEADER:
        return _check(list(check), state, start)
    return "the wrapper has not reached a node yet; see the log" if (kind, role) == ("readiness", STARTING) else ""


def _check(words: list[str], state: State, start: str) -> str:
    age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - float(start)
    match words:
        case []:
            return ""
        case ["after", seconds, *rest]:
            return "" if age_s < float(seconds) else _check(rest, state, start)
        case ["once", *rest]:
            if state.has_started(start):
                return ""
            if not (failure := _check(rest, state, start)):
                state.set_started(start)
            return failure
        case ["startup", seconds, count, *rest]:
            if state.has_started(start) or age_s >= float(seconds):
                return _check(rest[int(count) :], state, start)
            _check(rest[: int(count)], state, start)
            return ""
    return _act(words[0], int(words[1]), words[2:])


def _act(action: str, timeout_s: int, words: list[str]) -> str:
    """Run one of the kubelet's actions. The script keeps the time, because a slow startup probe must not fail it."""
    import signal

    def time_out(_number: int, _frame: object) -> None:
        raise TimeoutError(f"timed out after {timeout_s} s")

    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(timeout_s)
    try:
        if action == "exec":
            return _execute(words)
        from leaderlease.run.singleton import network

        if action == "tcp":
            network.connect(*words).close()
            return ""
        failure = network.get(action, words[0], words[1], words[2], words[3:])
        return failure and f"{action} port {words[1]}: {failure}"
    except (OSError, ValueError) as error:
        return f"{words[0] if action == 'exec' else f'{action} port {words[1]}'}: {error}"
    finally:
        signal.alarm(0)


def _execute(words: list[str]) -> str:
    import signal

    ignored_by_python = (signal.SIGPIPE, signal.SIGXFSZ)
    pid = os.posix_spawnp(words[0], words, program_environment(), setpgroup=0, setsigdef=ignored_by_python)
    try:
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    except TimeoutError:
        os.killpg(pid, signal.SIGKILL)
        raise
    return f"{words[0]}: exited with {code}" if code else ""


if __name__ == "__main__":
    sys.exit(main(*sys.argv) or 0)
