"""Runs a probe or the ``preStop`` hook of a singleton, if its program runs. The kubelet would restart a standby.

The first argument is ``liveness``, ``readiness`` or ``preStop``. The rest is a check, which passes if it is empty:

- ``exec TIMEOUT WORD...``, ``tcp TIMEOUT HOST PORT``, ``http`` or ``https TIMEOUT HOST PORT TARGET HEADER...``, and
  ``grpc`` or ``grpcs TIMEOUT HOST PORT SERVICE`` are the kubelet's actions. An empty host is the pod's address, and the
  timeout 0 is none.
- ``after SECONDS CHECK`` is undecided until the program has run for that time.
- ``once CHECK`` is the startup probe. After it has passed, it passes until the program is started again.
- ``startup SECONDS COUNT WORD... CHECK`` needs the check in its ``COUNT`` words to pass, and then the last check
  decides. A failure of the first is undecided until the program has run for that time.

While its check is undecided, a program is alive, but not ready.

``preStop`` also tells the wrapper that the next signal is the container's stop signal.

The script shares the container's CPU limit, so it imports only what its check needs.
"""

import os
import sys
import time

from leaderlease.conventions.singleton import STANDBY_READY, VARIABLE_VERDICT_FILE, is_proven
from leaderlease.run.singleton.isolation import program_environment
from leaderlease.run.singleton.state import LEADER, STANDBY, State

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final

UNDECIDED: Final = "the program is still starting"
NOT_CONNECTED: Final = "LeaderLease's wrapper has not reached a node of the quorum yet; if this lasts, see the log"
UNPROBED_S: Final = 10
"""How long a program without a probe must run in its trial. Otherwise one that exits at its start could pass."""
NO_VERDICT: Final = "no pod of this revision has been ready as the leader yet; see the LeaderLease"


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
        if kind == "readiness" and not check and not is_proven(_verdict() or STANDBY_READY):
            check = ("after", str(UNPROBED_S))
        failure = _check(list(check), kind, state, start)
        if kind == "preStop" or state.read() == (role, start):
            return "" if (kind, failure) == ("liveness", UNDECIDED) else failure
        # The program has ended during the check, so the result is not about this pod's present role.
        role, _ = state.read()
    if kind != "readiness":
        return ""
    if role == STANDBY:
        return _verdict()
    return UNDECIDED if role == LEADER else NOT_CONNECTED


def _verdict() -> str:
    """Return why a standby is not ready, or an empty string."""
    if not (path := os.environ.get(VARIABLE_VERDICT_FILE)):
        return ""
    try:
        with open(path, "rb") as file:
            verdict = file.read().decode(errors="replace").strip()
    except FileNotFoundError:
        verdict = ""
    except OSError as error:
        return str(error)
    return "" if verdict == STANDBY_READY else verdict or NO_VERDICT


def _check(words: list[str], kind: str, state: State, start: str) -> str:
    age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - float(start)
    match words:
        case []:
            return ""
        case ["after", seconds, *rest]:
            return UNDECIDED if age_s < float(seconds) else _check(rest, kind, state, start)
        case ["once", *rest]:
            if state.has_started(start):
                return ""
            if failure := _check(rest, kind, state, start):
                return failure
            state.set_started(start)
            # The timeout of the liveness probe has room for only one action.
            return UNDECIDED if kind == "liveness" else ""
        case ["startup", seconds, count, *rest]:
            if failure := _check(rest[: int(count)], kind, state, start):
                return UNDECIDED if age_s < float(seconds) else failure
            return _check(rest[int(count) :], kind, state, start)
    return _act(words[0], int(words[1]), words[2:])


def _act(action: str, timeout_s: int, words: list[str]) -> str:
    """Run one of the kubelet's actions. The script keeps the time, because a slow startup probe must not fail it."""
    import signal

    def time_out(_number: int, _frame: object) -> None:
        raise TimeoutError(f"timed out after {timeout_s} s")

    if action.startswith("grpc"):
        # Under a low CPU limit, this import could use up the program's time.
        from leaderlease.run.singleton import grpc

    signal.signal(signal.SIGALRM, time_out)
    signal.alarm(timeout_s)
    try:
        if action == "exec":
            return _execute(words)
        from leaderlease.run.singleton import network

        if action == "tcp":
            network.connect(*words).close()
            return ""
        if action.startswith("grpc"):
            failure = grpc.check(words[0], words[1], words[2], is_tls=action == "grpcs")
        else:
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
