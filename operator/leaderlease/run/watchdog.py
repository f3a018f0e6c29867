"""The ``leaderlease run`` watchdog, a small process between the wrapper and CMD that enforces the lease deadlines.

- A deadline applies until it is replaced. The watchdog can kill CMD in time even if the wrapper is blocked, paused or
  dead.
- No process that CMD started outlives the lease or the wrapper. None outlives CMD either, unless CMD was asked to stop:
  a shell exits at once, while the program in its process group still saves its data.
- CMD's exit is reported only when none of its processes remains, so the release always comes later. A process that
  the watchdog may not kill is reported first, and then nobody releases the lease.
- The watchdog contacts no node while any process of CMD remains, so no connection can delay a signal.

All times are CLOCK_BOOTTIME milliseconds: they are comparable across the processes of a machine, and keep advancing
during a suspend.
"""

import contextlib
import ctypes
import errno
import gc
import math
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NoReturn

from leaderlease.errors import ConfigError
from leaderlease.run.deadlines import Deadlines
from leaderlease.run.messages import MESSAGE_BYTES_MAX, boot_ms
from leaderlease.run.processes import (
    WATCHDOG_NAME,
    check_proc,
    children,
    has_child_in_group,
    ignoring,
    is_running,
    kill_below,
)

REAP_POLL_S: Final = 0.002
"""Polling interval while waiting for processes to exit after SIGKILL."""
SURVIVOR_POLL_MS: Final = 50
"""Polling interval while waiting for a process that the watchdog may not kill."""
LEFTOVER_MS: Final = 1_000
"""How long such a process may outlive CMD while the lease is valid. A script's ``tee`` ends only after the script."""
GROUP_GRACE_MS: Final = 30_000
"""How long CMD's process group may outlive a CMD that was asked to stop. After a loss, the lease's deadline decides."""
END_TIMEOUT_S: Final = 5.0
"""How long the watchdog and its descendants may take to exit before the wrapper kills them."""
IGNORED: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGTERM,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGTSTP,
    signal.SIGTTIN,
    signal.SIGTTOU,
    signal.SIGPIPE,
)
"""Signals that the watchdog ignores, because a terminal or supervisor may send them to all processes.

The watchdog must keep running until the wrapper exits.
"""
FOR_CMD_ALONE: Final = frozenset({signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2})
"""Signals that are forwarded only to CMD itself, not to its process group.

They ask a service to reload or to reopen its log, but would kill the service's worker processes.
"""
CHANGED_BY_PYTHON: Final = (signal.SIGPIPE, signal.SIGXFSZ)
"""Signals that the Python interpreter ignores. Their default handlers are restored for CMD."""
NAMES_OF_PID: Final = ("LISTEN_PID", "WATCHDOG_PID")
"""Environment variables that systemd sets to the PID of the process it started.

They are changed to CMD's PID so that CMD can use socket activation and the systemd watchdog.
"""
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_NAME: Final = 15
_PR_SET_CHILD_SUBREAPER: Final = 36
_TFD_TIMER_ABSTIME: Final = 1
_TFD_CLOEXEC: Final = os.O_CLOEXEC if hasattr(os, "O_CLOEXEC") else 0

OnDeath = Callable[[list[str]], None]
"""A callback that runs in the watchdog after the wrapper and all of CMD's processes have exited.

The callback receives the fields of the wrapper's last ``release_details`` message.
"""


class _TimeSpec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long))


class _TimerSpec(ctypes.Structure):
    _fields_ = (("interval", _TimeSpec), ("value", _TimeSpec))


class WatchdogProcess:
    """The wrapper's end of the connection to the watchdog. Messages in both directions are lists of text fields.

    The wrapper sends ``start soft hard K=V...``, ``deadline soft hard``, ``stop hard``, ``signal n``, ``end n`` for a
    signal that asks CMD to stop, and ``release_details field...``. The last sets the arguments for the ``OnDeath``
    callback, or cancels the callback if it has no fields.

    The watchdog sends ``failed errno``, ``late`` and ``exited code``. A ``late`` message means that a deadline has
    passed according to the watchdog's clock. The exit code is negative if CMD was killed by a signal.

    It also sends ``refused n`` if it may not send signal n to CMD, and ``survives pid`` if it may not kill a process.
    If CMD has exited by itself, ``survives`` also has its exit code.

    It sends ``waits ms`` when it begins to wait for CMD's process group, and ``overstays`` when that time is up.
    """

    def __init__(self, sock: socket.socket, pid: int) -> None:
        self.socket = sock
        self.pid = pid

    def send(self, *fields: object) -> None:
        """Send a message to the watchdog, followed by SIGCONT in case the watchdog is stopped.

        If the message cannot be delivered, the previous deadlines remain in effect.
        """
        with contextlib.suppress(BlockingIOError, BrokenPipeError, ConnectionResetError):
            self.socket.send("\0".join(map(str, fields)).encode(errors="surrogateescape"))
        self._signal(signal.SIGCONT)

    def receive(self) -> list[str] | None:
        """Return the next message's fields, an empty list if no message is waiting, or None if the watchdog exited."""
        try:
            data = self.socket.recv(MESSAGE_BYTES_MAX)
        except BlockingIOError:
            return []
        except ConnectionResetError:
            return None
        return data.decode(errors="surrogateescape").split("\0") if data else None

    def kill_command(self) -> int:
        """Send SIGKILL to all of the watchdog's descendants. Used when the watchdog has missed its deadline.

        Returns: The PID of a process that may not be killed, or 0.
        """
        return kill_below(self.pid).survivor if self.pid else 0

    def kill(self) -> int:
        """Kill the watchdog and all of CMD's processes, which this process inherits when the watchdog dies.

        Returns: The PID of a process that may not be killed, or 0.
        """
        survivor = 0
        give_up_at = time.monotonic() + END_TIMEOUT_S
        while self.pid and not survivor and time.monotonic() < give_up_at:
            survivor = kill_below(os.getpid()).survivor
            try:
                if os.waitpid(-1, os.WNOHANG) == (0, 0):
                    time.sleep(REAP_POLL_S)
            except ChildProcessError:
                break
        self.pid = 0
        return survivor

    def reap_others(self) -> None:
        """Reap adopted child processes that have exited, without a potentially slow scan of ``/proc``."""
        with contextlib.suppress(ChildProcessError):
            while (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) and ended.si_pid != self.pid:
                os.waitpid(ended.si_pid, 0)

    def close(self) -> None:
        """Stop the watchdog, and wait until it and all its descendants have exited. Idempotent.

        A watchdog that does not exit in time is killed. Processes that the kernel cannot kill are left alone.
        """
        self.socket.close()
        self._signal(signal.SIGCONT)
        give_up_at = time.monotonic() + END_TIMEOUT_S
        while self.pid and os.waitpid(self.pid, os.WNOHANG) == (0, 0):
            if time.monotonic() > give_up_at:
                self.kill()
            time.sleep(REAP_POLL_S)
        self.pid = 0

    def _signal(self, number: int) -> None:
        if self.pid:
            os.kill(self.pid, number)


def fork_watchdog(
    argv: Sequence[str],
    on_death: OnDeath | None = None,
    environment: Mapping[str, str] = os.environ,
    *,
    stop_signal: int = signal.SIGTERM,
) -> WatchdogProcess:
    """Fork the watchdog process. Call this early, while memory use is low and there are no other threads or children.

    Args:
        argv: CMD and its arguments.
        on_death: Called in the watchdog if the wrapper exits while a lease is still registered for release (by a
            ``release_details`` message).
        environment: The variables that CMD gets beside those of its lease.
        stop_signal: What CMD gets in place of SIGTERM when its term ends.

    Raises:
        ConfigError: The platform is not Linux, or ``/proc`` is unavailable.
    """
    if sys.platform != "linux":
        raise ConfigError(
            "`leaderlease run` requires Linux, so that the kernel can terminate CMD when this process is killed"
        )
    check_proc()
    # If the watchdog is killed, this process inherits CMD's descendants.
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    mine, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    sys.stdout.flush()
    sys.stderr.flush()
    # Pages that neither side writes to stay shared: a collection would touch every object.
    gc.freeze()
    pid = os.fork()
    if pid == 0:
        code = 1
        try:
            gc.disable()
            mine.close()
            watchdog = _Watchdog(theirs, argv, environment, leftover_ms=LEFTOVER_MS, stop_signal=stop_signal)
            release_details = watchdog.serve()
            if release_details and on_death is not None:
                on_death(release_details)
            code = 0
        finally:
            os._exit(code)
    theirs.close()
    mine.setblocking(False)
    return WatchdogProcess(mine, pid)


def serve_checks(argv: Sequence[str]) -> None:
    """Run the watchdog for a sidecar's health checks. Standard input is the socket connected to the sidecar."""
    sock = socket.socket(fileno=os.dup(0))
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    watchdog = _Watchdog(sock, argv, os.environ)
    sock.send(b"ready")
    watchdog.serve()


class _Stop:
    """What the watchdog remembers once CMD was asked to stop."""

    def __init__(self) -> None:
        self.grace_ms: float = GROUP_GRACE_MS
        self.exited_ms = math.inf
        """When CMD exited and left its process group behind."""
        self.owed = 0
        """The signal that CMD has got, and its group has not."""
        self.deaf: set[int] = set()
        """The processes that ignore the signal, as a shell's background jobs do with SIGINT and SIGQUIT."""

    def due_ms(self) -> float:
        """Return when the wait for the group ends."""
        return self.exited_ms + self.grace_ms


class _Watchdog:
    def __init__(
        self,
        sock: socket.socket,
        argv: Sequence[str],
        environment: Mapping[str, str],
        *,
        leftover_ms: int = 0,
        stop_signal: int = signal.SIGTERM,
    ) -> None:
        self._socket = sock
        self._argv = list(argv)
        self._environment = environment
        self._leftover_ms = leftover_ms
        self._stop_signal = stop_signal
        self._stop: _Stop | None = None
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._pid = os.getpid()
        self._wrapper = os.getppid()
        self._child = 0
        self._report = -1
        self._pending: list[int] = []
        self._release_details: list[str] = []
        self._has_survivor = False
        self._deadlines = Deadlines(math.inf, math.inf)
        self._wrapper_group = os.getpgrp()
        self._terminal = self._foreground_terminal()
        # A separate process group: signals to the wrapper's group must not end the process that cleans up.
        if self._wrapper_group != self._pid:
            os.setpgid(0, 0)
        # If the watchdog is stopped, the wrapper's exit resumes it.
        self._libc.prctl(_PR_SET_PDEATHSIG, signal.SIGCONT, 0, 0, 0)
        self._libc.prctl(_PR_SET_NAME, WATCHDOG_NAME.encode(), 0, 0, 0)
        self._libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        self._kept = [sig for sig in IGNORED if signal.getsignal(sig) is signal.SIG_IGN and sig != signal.SIGPIPE]
        for sig in IGNORED:
            signal.signal(sig, signal.SIG_IGN)
        self._woken, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        os.set_blocking(wake, False)
        signal.signal(signal.SIGCHLD, lambda _number, _frame: None)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        self._timer = self._libc.timerfd_create(time.CLOCK_BOOTTIME, _TFD_CLOEXEC)
        self._poll = select.poll()
        for fd in (self._socket.fileno(), self._woken, self._timer):
            self._poll.register(fd, select.POLLIN)

    def serve(self) -> list[str]:
        """Handle messages and enforce deadlines until the wrapper exits.

        Return the fields of the last ``release_details`` message. Return none if a process could not be killed.
        """
        if self._timer < 0:
            raise OSError(ctypes.get_errno(), "timerfd_create")
        try:
            while self._handle_ready({fd for fd, _ in self._poll.poll()}):
                pass
        finally:
            self._end_all()
        return [] if self._has_survivor else self._release_details

    def _handle_ready(self, ready: set[int]) -> bool:
        # Check the clock first, so that deadlines that passed during a pause take effect at once.
        self._check_time()
        if self._report in ready:
            self._read_exec_report()
        if self._woken in ready:
            with contextlib.suppress(BlockingIOError):
                os.read(self._woken, 4096)
        if self._child:
            self._reap_children()
        if self._socket.fileno() in ready:
            message = self._receive()
            if not message:
                return False
            self._handle_message(message)
        self._check_time()
        return True

    def _receive(self) -> list[str]:
        try:
            data = self._socket.recv(MESSAGE_BYTES_MAX)
        except ConnectionResetError:
            return []
        return data.decode(errors="surrogateescape").split("\0") if data else []

    def _send_message(self, *fields: object) -> None:
        # A wrapper that has just ended is noticed at the next receive.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self._socket.send("\0".join(map(str, fields)).encode())

    def _handle_message(self, message: list[str]) -> None:
        match message:
            case ["start", soft, hard, *variables]:
                self._deadlines = Deadlines(float(soft), float(hard))
                if self._deadlines.is_late(boot_ms()):
                    self._send_message("late")
                    self._send_message("exited", -signal.SIGTERM)
                    return
                self._spawn(dict(variable.split("=", 1) for variable in variables))
            case ["release_details", *fields]:
                self._release_details = fields
            case _ if not self._child:
                # The wrapper sent this before it learned that CMD has exited.
                return
            case ["deadline", soft, hard]:
                self._deadlines = self._deadlines.renewed(float(soft), float(hard))
            case ["stop", hard]:
                self._terminate(float(hard))
            case ["end", number]:
                self._ask_to_stop(int(number))
            case ["signal", number]:
                self._forward_signal(int(number))

    # --- time ------------------------------------------------------------------------------------------------

    def _check_time(self) -> None:
        if not self._child:
            self._arm(math.inf)
            return
        now_ms = boot_ms()
        is_late = self._deadlines.is_late(now_ms)
        if is_late:
            self._send_message("late")
        if self._deadlines.must_kill(now_ms):
            # Send no SIGTERM or SIGCONT first: a stopped CMD must not run again.
            self._end_all()
            self._arm(math.inf)
            return
        if is_late:
            self._terminate(math.inf)
        group_due_ms = math.inf if self._stop is None else self._stop.due_ms()
        if now_ms >= group_due_ms:
            self._send_message("overstays")
            self._end_all(has_exited=True)
            self._arm(math.inf)
            return
        self._arm(min(self._deadlines.due_ms(), group_due_ms))

    def _arm(self, due_ms: float) -> None:
        """Arm the timer with an absolute deadline, so that it fires even if the deadline passes during a suspend."""
        due_ns = 0 if due_ms == math.inf else max(1, math.floor(due_ms * 1e6))
        spec = _TimerSpec(_TimeSpec(0, 0), _TimeSpec(*divmod(due_ns, 1_000_000_000)))
        self._libc.timerfd_settime(self._timer, _TFD_TIMER_ABSTIME, ctypes.byref(spec), None)

    # --- CMD -------------------------------------------------------------------------------------------------

    def _spawn(self, variables: dict[str, str]) -> None:
        self._pending.clear()
        self._stop = None
        self._report, report = os.pipe2(os.O_CLOEXEC)
        self._poll.register(self._report, select.POLLIN)
        try:
            self._child = os.fork()
        except OSError as error:
            os.close(report)
            self._close_report()
            self._send_message("failed", error.errno)
            return
        if self._child == 0:
            self._become_command(report, {**self._environment, **variables})
        os.close(report)
        with contextlib.suppress(OSError):
            # The child calls setpgid too, and the order does not matter. This call fails once CMD is running.
            os.setpgid(self._child, self._child)

    def _become_command(self, report: int, environment: dict[str, str]) -> NoReturn:
        """Execute CMD in the forked child."""
        try:
            signal.set_wakeup_fd(-1)
            os.setpgid(0, 0)
            if self._terminal >= 0:
                os.tcsetpgrp(self._terminal, os.getpid())
            for sig in (*IGNORED, *CHANGED_BY_PYTHON, signal.SIGCHLD):
                if sig not in self._kept:
                    signal.signal(sig, signal.SIG_DFL)
            self._libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
            if os.getppid() == self._pid:
                for name in NAMES_OF_PID:
                    if environment.get(name) == str(self._wrapper):
                        environment[name] = str(os.getpid())
                _execute(self._argv, environment)
        except OSError as error:
            os.write(report, str(error.errno).encode())
        finally:
            os._exit(127)

    def _read_exec_report(self) -> None:
        """Read the child's exec result from the pipe, which is empty on success and contains the errno on failure."""
        failed = os.read(self._report, 16)
        self._close_report()
        if failed:
            os.waitpid(self._child, 0)
            self._child = 0
            self._take_terminal()
            self._send_message("failed", failed.decode())
        else:
            for number in self._pending:
                self._signal(number)

    def _close_report(self) -> None:
        self._poll.unregister(self._report)
        os.close(self._report)
        self._report = -1

    def _reap_children(self) -> None:
        """Handle CMD exiting or being suspended, and reap any of its orphaned descendants that have exited."""
        if self._report >= 0:
            return
        # WNOWAIT: until CMD is reaped, the ID of its process group cannot be reused.
        what = os.WEXITED | os.WNOHANG | os.WNOWAIT
        if (ended := os.waitid(os.P_PID, self._child, what)) is not None:
            was_terminated = (ended.si_code, ended.si_status) == (os.CLD_KILLED, signal.SIGTERM)
            if was_terminated and self._stop is None and self._leftover_ms:
                # A supervisor that signals all processes can end a shell before the wrapper has passed the signal on.
                self._stop = _Stop()
                self._stop.owed = signal.SIGTERM
            if self._stop is None or not has_child_in_group(self._child):
                self._end_all(has_exited=True)
                return
            self._wait_for_group(self._stop)
        elif self._terminal >= 0:
            stopped = os.waitid(os.P_PID, self._child, os.WSTOPPED | os.WNOHANG)
            if stopped is not None and stopped.si_status == signal.SIGTSTP:
                # Undo Ctrl-Z: no shell could resume CMD, and a stopped holder does no work.
                self._signal(signal.SIGCONT)
        for pid in children(self._pid):
            if pid != self._child:
                os.waitpid(pid, os.WNOHANG)

    def _wait_for_group(self, stop: _Stop) -> None:
        """See that each process which CMD has left in its group knows of the stop. SIGCHLD reports their exits."""
        if stop.exited_ms == math.inf:
            stop.exited_ms = boot_ms()
            self._send_message("waits", stop.grace_ms)
        if stop.owed:
            self._signal(stop.owed, is_for_group=True)
            stop.owed = 0
        # Only orphans: a parent that still runs stops its own children, and the PID of our child cannot be reused.
        for pid in stop.deaf.intersection(children(self._pid)):
            stop.deaf.remove(pid)
            with contextlib.suppress(PermissionError):
                os.kill(pid, signal.SIGTERM)

    def _signal(self, number: int, *, is_for_group: bool = False) -> None:
        try:
            if number in FOR_CMD_ALONE and not is_for_group:
                os.kill(self._child, number)
            else:
                os.killpg(self._child, number)
        except ProcessLookupError:
            pass
        except PermissionError:
            if number not in (signal.SIGKILL, signal.SIGCONT) and is_running(self._child):
                self._send_message("refused", int(number))

    def _forward_signal(self, number: int) -> None:
        """Send a signal to CMD, or queue the signal if the child has not called exec yet and would ignore it."""
        if self._report >= 0:
            self._pending.append(number)
        else:
            self._signal(number)

    def _terminate(self, hard_ms: float) -> None:
        self._deadlines = self._deadlines.stopping(hard_ms)
        stop = self._ask_to_stop(self._stop_signal)
        if hard_ms < math.inf:
            stop.grace_ms = math.inf
        self._forward_signal(signal.SIGCONT)

    def _ask_to_stop(self, number: int) -> _Stop:
        stop = self._stop = self._stop or _Stop()
        stop.owed = number if number in FOR_CMD_ALONE else 0
        # Look before the signal: a program may ignore a second one while it shuts down.
        if number != signal.SIGTERM and stop.exited_ms == math.inf:
            stop.deaf = ignoring(self._pid, number)
        self._forward_signal(number)
        return stop

    def _end_all(self, *, has_exited: bool = False) -> None:
        """Kill CMD and all its descendants, including daemons, then report the exit to the wrapper.

        Args:
            has_exited: Whether CMD has exited by itself. A process that may not be killed then gets a moment to end.
        """
        if not self._child:
            return
        wait_until_ms = min(boot_ms() + self._leftover_ms, self._deadlines.due_ms()) if has_exited else -math.inf
        code = None
        self._signal(signal.SIGKILL)
        with contextlib.suppress(ChildProcessError):
            while True:
                while (ended := os.waitpid(-1, os.WNOHANG)) != (0, 0):
                    if ended[0] == self._child:
                        code = os.waitstatus_to_exitcode(ended[1])
                sweep = kill_below(self._pid)
                if not sweep.survivor:
                    time.sleep(REAP_POLL_S)
                    continue
                if boot_ms() + SURVIVOR_POLL_MS < wait_until_ms and not self._hangs_up_within(SURVIVOR_POLL_MS):
                    continue
                self._report_survivor(sweep.survivor, code if has_exited else None)
                # A health check still gets its exit code.
                if (code is not None and not sweep.has_killed) or self._hangs_up_within(SURVIVOR_POLL_MS):
                    break
        self._child = 0
        if self._report >= 0:
            self._close_report()
        self._take_terminal()
        self._send_message("exited", -signal.SIGKILL if code is None else code)

    def _report_survivor(self, pid: int, code: int | None) -> None:
        if self._has_survivor:
            return
        self._has_survivor = True
        self._send_message("survives", pid, *(() if code is None else (code,)))
        if os.getppid() == self._wrapper:
            # Only the wrapper's exit can end the process now, and a stopped wrapper would not exit.
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._wrapper, signal.SIGCONT)

    def _hangs_up_within(self, timeout_ms: int) -> bool:
        """Wait until the wrapper closes the connection, and return whether it has."""
        poll = select.poll()
        poll.register(self._socket, select.POLLHUP)
        return bool(poll.poll(timeout_ms))

    # --- the terminal ----------------------------------------------------------------------------------------

    def _foreground_terminal(self) -> int:
        """Return the file descriptor of the terminal to hand over to CMD.

        Return -1 if there is no terminal or if it is shared, as in a pipeline or a background job.
        """
        try:
            is_ours = os.isatty(0) and os.isatty(1) and os.tcgetpgrp(0) == self._wrapper_group
        except OSError:
            return -1
        return 0 if is_ours else -1

    def _take_terminal(self) -> None:
        if self._terminal >= 0:
            with contextlib.suppress(OSError):
                os.tcsetpgrp(self._terminal, self._wrapper_group)


def _execute(argv: list[str], environment: dict[str, str]) -> None:
    """Execute a command. A script without ``#!`` runs in the shell, as with ``env`` and ``nohup``.

    Raises:
        OSError: The command cannot be executed.
    """
    name = argv[0]
    try:
        os.execvpe(name, argv, environment)
    except OSError as error:
        if error.errno != errno.ENOEXEC:
            raise
    places = [name] if "/" in name else [f"{directory}/{name}" for directory in os.get_exec_path(environment)]
    os.execve("/bin/sh", ["sh", next(place for place in places if os.access(place, os.X_OK)), *argv[1:]], environment)
